"""What runs leave on a node: the lease, detached tasks and the shutdown marker."""
