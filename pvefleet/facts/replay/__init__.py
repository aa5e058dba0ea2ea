"""Facts in files: recordings, black boxes and backups, which replace a live poll."""
