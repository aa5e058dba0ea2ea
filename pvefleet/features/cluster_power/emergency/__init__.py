"""``cluster.shutdown --emergency``, for a UPS: each node receives a job that powers it off before a deadline."""
