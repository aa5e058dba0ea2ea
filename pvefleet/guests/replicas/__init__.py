"""What the features share about replication: jobs, replicas and unreplicated data."""
