"""``cluster.expected``: lower the expected votes after the missing nodes are confirmed down, and restore them."""
