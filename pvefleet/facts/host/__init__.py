"""A node's operating system: services, packages, kernels, network and resource usage."""
