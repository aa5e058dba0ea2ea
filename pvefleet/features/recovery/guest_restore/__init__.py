"""``guest.backups`` and ``guest.restore``, including restore tests and the takeover at a second site."""
