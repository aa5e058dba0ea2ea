"""``node.prepare``: make root's SSH login independent of /etc/pve, so that it works while pmxcfs is down."""
