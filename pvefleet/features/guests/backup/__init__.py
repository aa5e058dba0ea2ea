"""The backups of guests, and restored guests: holds, restore tests and second sites."""
