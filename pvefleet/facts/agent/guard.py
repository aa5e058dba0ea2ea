"""The state of a node's guard, and the end of its journal."""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass
from enum import StrEnum

from parsers.errors import ParseError
from pvefleet.facts.single_source import section_of
from pvefleet.facts.sources import Source

DIRECTORY = "/var/lib/pvefleet/guard"
TAG = "pvefleet-guard"
"""The name of the guard's unit and of its holds, and the start of the names of its snapshots."""

_READ = f"""\
if [ -L /etc/systemd/system/multi-user.target.wants/{TAG}.service ] && [ ! -e {DIRECTORY}/off ]
then echo on; else echo off; fi
for file in {DIRECTORY}/held/*; do
  [ ! -e "$file" ] || echo "holds ${{file##*/}} $(grep -xE 'protected|blocked' "$file" | xargs)"
done
[ ! -s {DIRECTORY}/journal ] || tail -n 1000 {DIRECTORY}/journal
"""
_HOLD = re.compile(r"holds (\d+) ?(.*)")
_ENTRY = re.compile(r"(\d+) ([a-z-]+) (\d+) ?(.*)")


class GuardAction(StrEnum):
    """What the guard has done. The values are stored in its journal."""

    HELD = "held"
    FAILED = "failed"
    RELEASED = "released"
    UNCHANGED = "unchanged"
    """The guest has left, but had written nothing since its last replication."""
    KEPT = "kept"
    BLOCKED = "blocked"
    IMPORT_ENDED = "import-ended"
    FAILBACK_OFF = "failback-off"
    FAILBACK_ON = "failback-on"


@dataclass(frozen=True, slots=True)
class GuardEntry:
    """One line of the journal. *at* is in seconds since the epoch. *vmid* is 0 if the action concerns all guests."""

    at: int
    action: str
    vmid: int
    text: str


@dataclass(frozen=True, slots=True)
class Hold:
    """A guest that awaits the guard's decision.

    Attributes:
        is_protected: all of its disks have a held snapshot.
        is_blocked: the guard has found that it cannot set the disks aside.
    """

    is_protected: bool
    is_blocked: bool


@dataclass(frozen=True, slots=True)
class Guard:
    """The guard of one node, with its holds by VMID."""

    is_on: bool
    holds: Mapping[int, Hold]
    journal: tuple[GuardEntry, ...]

    @property
    def kept_disks(self) -> dict[str, int]:
        """When each disk was salvaged, by its dataset. The operator may have deleted it since."""
        return {entry.text: entry.at for entry in self.journal if entry.action == GuardAction.KEPT}

    def last(self, action: GuardAction, vmid: int) -> GuardEntry | None:
        """Return the newest entry with this action for the guest."""
        return next((entry for entry in reversed(self.journal) if (entry.action, entry.vmid) == (action, vmid)), None)

    def outcome(self, vmid: int, *, since: float) -> str:
        """Return the action that has ended the guest's first hold after *since*; empty if there is none."""
        ends = (GuardAction.KEPT, GuardAction.UNCHANGED, GuardAction.RELEASED)
        later = (entry for entry in self.journal if entry.vmid == vmid and entry.at > since)
        return next((entry.action for entry in later if entry.action in ends), "")


def _parse(text: str) -> Guard:
    state, *lines = text.splitlines() or [""]
    if state not in ("on", "off"):
        raise ParseError("guard", "expected on or off", excerpt=state[:80])
    holds = {
        int(hold[1]): Hold("protected" in hold[2], "blocked" in hold[2]) for hold in map(_HOLD.fullmatch, lines) if hold
    }
    # A power cut can leave an incomplete line.
    entries = (GuardEntry(int(row[1]), row[2], int(row[3]), row[4]) for row in map(_ENTRY.fullmatch, lines) if row)
    return Guard(state == "on", holds, tuple(entries))


GUARD = section_of(Source("guard", _READ, 2, quick=True), DIRECTORY, _parse, notes_only=True)
