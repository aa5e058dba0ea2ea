"""The model of replication: jobs, replicated volumes, and the data that only a job's target has."""
