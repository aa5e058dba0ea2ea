"""The emulated `zfs` and `zpool` commands, which keep datasets and snapshots in ordinary directories."""
