"""The pmxcfs database (config.db) on a node's disk, and its defects."""
