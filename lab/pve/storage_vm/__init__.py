"""The VM that runs real OpenZFS for one node, and the node's access to its commands and volumes."""
