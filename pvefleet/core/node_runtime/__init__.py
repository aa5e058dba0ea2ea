"""The mechanisms that all code on the nodes shares: sending scripts and programs, durable writes, and revert timers."""
