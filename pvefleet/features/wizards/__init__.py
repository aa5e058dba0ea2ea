"""``cluster.wizard`` and ``ha.wizard``: interactive commands that combine several features."""
