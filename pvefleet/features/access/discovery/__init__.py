"""``cluster.discover``: log in to one node, find the other nodes, and write hosts.toml."""
