"""Back up the cluster's configuration, and restore what was lost: the pmxcfs database, a node or guests."""
