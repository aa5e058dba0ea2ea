"""``node.restore``: restore a reinstalled node from a configuration backup."""
