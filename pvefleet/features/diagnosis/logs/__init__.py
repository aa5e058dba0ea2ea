"""``cluster.logs``: merge the journals of the nodes into one timeline."""
