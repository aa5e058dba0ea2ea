"""The inventory (hosts.toml), the fan-out to the nodes, and the transports: SSH, the local node and BMCs."""
