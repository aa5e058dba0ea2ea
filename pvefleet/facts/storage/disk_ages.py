"""When each ZFS disk of a guest was created, and its size. A transfer into an existing disk keeps that time."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

from parsers import zfs_list
from pvefleet.facts.observation import Seen
from pvefleet.facts.probes import exec_unless_stuck
from pvefleet.facts.section import ParsedSection
from pvefleet.facts.sources import Answers, Source
from pvefleet.facts.storage.zfs import ABSENT

_SECONDS = 8
_COLUMNS = ("name", "creation", "used")
_LIST = f"""\
list=$({exec_unless_stuck("disk-ages", _SECONDS, f"zfs list -Hp -t filesystem,volume -o {','.join(_COLUMNS)}")}) || exit
printf '%s\\n' "$list" | grep -E '/(salvage-[0-9]+-)?(vm|subvol)-[0-9]+-' || [ $? = 1 ]
"""


@dataclass(frozen=True, slots=True)
class DiskAge:
    """A disk's time of creation on its node, in seconds since the epoch, and the bytes that it uses."""

    created: int
    used: int


def _parse(answers: Answers) -> Seen[Mapping[str, DiskAge]]:
    def read(text: str) -> Mapping[str, DiskAge]:
        entries = zfs_list.read(text, _COLUMNS)
        return {entry.name: DiskAge(entry.int("creation") or 0, entry.int("used") or 0) for entry in entries}

    return answers.read("disk-ages", "zfs list", read, absent=ABSENT)


DISK_AGES = ParsedSection("disk-ages", (Source("disk-ages", _LIST, _SECONDS),), _parse, notes_only=True)
"""The guests' disks and the salvaged disks, by dataset."""
