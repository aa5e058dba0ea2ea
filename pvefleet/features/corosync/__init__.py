"""Inspect and change corosync: links, totem settings and rolling restarts. Each change arms a rollback first."""
