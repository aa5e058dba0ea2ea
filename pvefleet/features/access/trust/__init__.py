"""``cluster.trust``: verify and pin the host keys of the nodes."""
