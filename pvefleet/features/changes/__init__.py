"""What has changed in a cluster, and where one node differs from the others."""
