"""The ``snapshot.*`` commands: listing, creation, retention, rollback and orphaned snapshots."""
