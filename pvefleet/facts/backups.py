"""The guest backups that a node can restore, under the names that vzdump and Proxmox Backup Server give them."""

from __future__ import annotations

import re
from dataclasses import dataclass
from datetime import datetime

from parsers.errors import ParseError
from pvefleet.facts.observation import Seen
from pvefleet.facts.section import ParsedSection
from pvefleet.facts.sources import Answers, Source, scaled_timeout


@dataclass(frozen=True, slots=True)
class Backup:
    """One backup.

    Attributes:
        volid: the volume ID to pass to ``qmrestore`` or ``pct restore``.
        taken: the start time, in seconds since the epoch. vzdump names its files in the node's local time. The current
            UTC offset is assumed, so a backup from before a daylight saving change is off by an hour.
        size: in bytes.
    """

    volid: str
    vmid: int
    taken: int
    size: int


@dataclass(frozen=True, slots=True)
class Backups:
    """The backups that a node found, and the backup storages that could not be listed."""

    found: tuple[Backup, ...]
    unread: tuple[str, ...]


_NAME = "backups"
_READ = f"""\
echo "zone $(unset TZ; date +%z)"
all=$(pvesm status --content backup) || exit
printf '%s\\n' "$all" | while read -r name _ status _; do
  case $status in
  active) timeout {scaled_timeout(15)} pvesm list "$name" --content backup </dev/null || echo "unread $name" ;;
  inactive) echo "unread $name" ;;
  esac
done
"""
SOURCES = (Source(_NAME, _READ, 30, needs_pmxcfs=True),)

_ZONE = re.compile(r"zone ([+-]\d{4})")
_ROW = re.compile(r"(?P<volid>\S+:backup/\S+) +\S+ +backup +(?P<size>\d+)(?: +\d+)? *")
_FILE = re.compile(r"/vzdump-(?:qemu|lxc)-(\d+)-(\d{4}_\d\d_\d\d-\d\d_\d\d_\d\d)\.")
_SERVER = re.compile(r":backup/(?:vm|ct)/(\d+)/(\d{4}-\d\d-\d\dT\d\d:\d\d:\d\dZ)$")


def parse_backups(answers: Answers) -> Seen[Backups]:
    """Return the backups on a node's storages. A renamed archive has no date and is omitted."""
    return answers.read(_NAME, "pvesm list", _parse)


def _parse(text: str) -> Backups:
    first, *lines = text.splitlines() or [""]
    zone = _ZONE.fullmatch(first)
    if zone is None:
        raise ParseError(_NAME, "the time zone is missing", excerpt=first[:80])
    found = []
    for row in filter(None, map(_ROW.fullmatch, lines)):
        try:
            if named := _FILE.search(row["volid"]):
                taken = datetime.strptime(named[2] + zone[1], "%Y_%m_%d-%H_%M_%S%z")
            elif named := _SERVER.search(row["volid"]):
                taken = datetime.fromisoformat(named[2])
            else:
                continue
        except ValueError:
            continue
        found.append(Backup(row["volid"], int(named[1]), int(taken.timestamp()), int(row["size"])))
    return Backups(tuple(found), tuple(line.partition(" ")[2] for line in lines if line.startswith("unread ")))


BACKUPS = ParsedSection("backups", SOURCES, parse_backups)
"""The guest backups on each of the node's backup storages."""
