"""``node.check-db`` and ``node.repair-db``: check and repair the pmxcfs database."""
