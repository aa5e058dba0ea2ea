"""Findings about a node's root disk and its storages."""

from pvefleet.findings.kind import Kind

DISK_FULL = Kind(
    "STO-W-0001",
    "disk or storage is nearly full",
    "A node with a full root disk cannot write to /etc/pve. Guests on a full storage stall.",
    "Follow the runbook for a full disk: `pvefleet runbook.show disk-full --set node={subject}`",
)

STORAGE_NOT_ONLINE = Kind(
    "STO-W-0002",
    "storage is not online",
    "Guests with disks on this storage hang or fail to start, and the web interface may show entire nodes with "
    "question marks.",
    "Check the storage status on {node}: `pvesm status --storage {subject}`",
)
