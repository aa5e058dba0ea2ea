"""A node's own disk, and its storages."""

from pvefleet.findings.kind import Kind

DISK_FULL = Kind(
    "STO-W-0001",
    "a disk or a storage is nearly full",
    "With its own disk full a node cannot write to /etc/pve; guests on a full storage stand still.",
    "fab runbook.show disk-full --set node={subject}",
)

STORAGE_SILENT = Kind(
    "STO-W-0002",
    "a storage is not online",
    "Guests with disks there hang or do not start, and the web interface may show whole nodes with question marks.",
    "On {node}: pvesm status --storage {subject}",
)
