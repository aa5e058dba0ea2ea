"""The network between nodes: corosync links, interfaces, firewall rules and isolation."""
