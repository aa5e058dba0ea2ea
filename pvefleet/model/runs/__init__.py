"""What runs leave on the nodes: leases, detached tasks and the marker of a shutdown."""
