"""A node's operating system: services, packages, kernel log, network and resource usage."""
