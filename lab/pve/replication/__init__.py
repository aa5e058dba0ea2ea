"""The emulated storage replication: `pvesr`, `pvescheduler`, and the configuration, state and execution of jobs."""
