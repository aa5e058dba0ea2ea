"""``cluster.shutdown`` and ``cluster.start``: power the whole cluster off in order, and start it again."""
