"""What the nodes' answers say about the cluster: the names of its nodes, its membership, and its guests."""
