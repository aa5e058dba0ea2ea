"""Guest backups: jobs, listings, encryption keys, and the records of restores."""
