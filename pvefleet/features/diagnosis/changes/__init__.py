"""``cluster.changes``: what has changed, and where a node differs from the others."""
