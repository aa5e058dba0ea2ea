"""The usage of the file system of the task logs."""

from __future__ import annotations

from pvefleet.facts.host.usage import RootDisk, read_disk_usage
from pvefleet.facts.observation import Seen
from pvefleet.facts.section import ParsedSection
from pvefleet.facts.sources import Answers, Source


def parse_log_disk(answers: Answers) -> Seen[RootDisk]:
    """Return the usage of the file system that holds /var/log. Usually, that is the root file system."""
    return answers.read("log-disk", "stat -f /var/log", read_disk_usage)


LOG_DISK = ParsedSection(
    "log-disk", (Source("log-disk", "stat -f -c '%S %b %f %a %c %d' /var/log", 5),), parse_log_disk, notes_only=True
)
"""The used space and inodes of the file system of the task logs."""
