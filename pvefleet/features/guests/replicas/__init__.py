"""What the features share about replication: checks of jobs, the state of replicas, and last copies."""
