"""``node.power``: control a node's power through its BMC. Planned reboots and shutdowns are in ``maintenance``."""
