"""The usage of the file system of the task logs."""

from __future__ import annotations

from pvefleet.facts.host.usage import read_disk_usage
from pvefleet.facts.single_source import section_of
from pvefleet.facts.sources import Source

LOG_DISK = section_of(
    Source("log-disk", "stat -f -c '%S %b %f %a %c %d' /var/log", 5),
    "stat -f /var/log",
    read_disk_usage,
    notes_only=True,
)
"""The used space and inodes of the file system of the task logs."""
