"""``cluster.backup``: download, encrypt, prune and open backups of the nodes' configuration."""
