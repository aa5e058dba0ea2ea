"""What the nodes' answers say together about the cluster. Only this package compares them."""
