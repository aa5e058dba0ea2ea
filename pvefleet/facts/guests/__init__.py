"""The guests of a node: configurations, processes, locks, tasks, replication, and free capacity."""
