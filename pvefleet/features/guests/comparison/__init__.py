"""Compare the guest configurations with the volumes, backups and processes that exist. See :mod:`.compare`."""
