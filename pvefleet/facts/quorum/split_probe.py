"""What a follow-up poll reads to explain why responding nodes do not form one corosync membership."""

from __future__ import annotations

import re
import shlex
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from enum import StrEnum

from parsers.errors import ParseError
from pvefleet.facts.host import health
from pvefleet.facts.observation import ProblemKind
from pvefleet.facts.pve.pmxcfs import DATABASE_PATH
from pvefleet.facts.sources import Answers, Source

_MAX_ERRORS, _MAX_ERROR_LENGTH = 2, 160

# The large packet is fragmented at the sender's MTU, so the request and its reply test the MTU of both ends.
_PINGS = """\
reaches() { ping -n -c 2 -i 0.2 -W 1 "$@" >/dev/null 2>&1; }
command -v ping >/dev/null || exit 127
for address; do
  if ! reaches -- "$address"; then echo "$address none"
  elif reaches -s 16000 -- "$address"; then echo "$address all"
  else echo "$address small"; fi &
done
wait
"""
_NEIGHBOURS = """\
entries=$(ip neigh show) || exit
wanted=$(printf '%s\\n' "$@"; getent ahosts "$@" | cut -d ' ' -f 1)
printf '%s\\n' "$entries" | grep -wF "$wanted"; true
"""
# corosync keeps logging a fault that persists. An older line may be about a fault that has been repaired.
_ERRORS = (
    "journalctl -u corosync --since '20 seconds ago' -n 500 -o cat --no-pager"
    " | grep -iE 'decrypt|digest|packet size|reject|invalid|unable|error|different|misconfig|in gather' | tail -n 20"
)
_KEY_TIMES = "stat -c %.3Z /etc/corosync/authkey && stat -c %.3Y /run/corosync.pid"
_DATABASE_VERSION = f"""\
import sqlite3
database = sqlite3.connect("file:{DATABASE_PATH}?mode=ro", uri=True)
print(*database.execute("SELECT version FROM tree WHERE inode = 0").fetchone())
"""
_NEIGHBOUR = re.compile(r"^(\S+) dev (\S+)(?: lladdr (\S+))?.*? ([A-Z]+)\b", re.MULTILINE)


class Replies(StrEnum):
    """Which pings an address answered."""

    ALL = "all"
    SMALL = "small"
    NONE = "none"


@dataclass(frozen=True, slots=True)
class NeighbourEntry:
    """An entry of the kernel's ARP or NDP table. *mac* is empty if the address was not resolved."""

    address: str
    interface: str
    mac: str
    state: str

    @property
    def is_static(self) -> bool:
        """Whether the entry was set manually, so that the kernel never corrects it."""
        return self.state in ("PERMANENT", "NOARP")


@dataclass(frozen=True, slots=True)
class SplitProbe:
    """One node's answers. A value that could not be read is empty or None.

    Attributes:
        pings: the result for each link address of one node of the main partition, as corosync.conf spells it.
        neighbours: the entries for the link addresses of all nodes.
        errors: the last distinct errors that corosync has logged within 20 s.
        key_changed_at: when the authkey file was last changed, in seconds since the epoch.
        is_key_unloaded: whether the authkey file was changed after corosync had started.
        database_version: the version of the node's copy of /etc/pve.
    """

    pings: Mapping[str, Replies]
    neighbours: tuple[NeighbourEntry, ...]
    errors: tuple[str, ...]
    is_key_missing: bool
    key_changed_at: float | None
    is_key_unloaded: bool
    database_version: int | None


def probe_sources(ping_targets: Sequence[str], link_addresses: Sequence[str]) -> tuple[Source, ...]:
    """Return the sources that ping *ping_targets* and read the neighbour entries of *link_addresses*."""
    return (
        Source("link-pings", f"set -- {shlex.join(ping_targets)}\n{_PINGS}", 4),
        Source("link-neighbours", f"set -- {shlex.join(link_addresses)}\n{_NEIGHBOURS}", 3),
        Source("corosync-errors", _ERRORS, 3),
        Source("authkey-times", _KEY_TIMES, 2, quick=True),
        Source("database-version", f"python3 -I -S -c {shlex.quote(_DATABASE_VERSION)}", 4),
    )


def parse_probe(answers: Answers) -> SplitProbe | None:
    """Return the answers to :func:`probe_sources`, or None if the node was not asked."""
    if "link-pings" not in answers.by_name:
        return None
    times = answers.read("authkey-times", "stat", _numbers, exits=(0, 1)).or_else(())
    versions = answers.read("database-version", DATABASE_PATH, _numbers).or_none
    return SplitProbe(
        pings=answers.read("link-pings", "ping", _pings).or_else({}),
        neighbours=answers.read("link-neighbours", "ip neigh", _neighbours).or_else(()),
        errors=answers.read("corosync-errors", "journalctl -u corosync", _errors).or_else(()),
        is_key_missing=health.authkey(answers).kind is ProblemKind.ABSENT,
        key_changed_at=times[0] if times else None,
        is_key_unloaded=len(times) == 2 and times[0] > times[1],
        database_version=int(versions[0]) if versions else None,
    )


def _numbers(text: str) -> tuple[float, ...]:
    if not all(re.fullmatch(r"[0-9]{1,15}(\.[0-9]+)?", token) for token in text.split()):
        raise ParseError("split-probe", "expected numbers", excerpt=text[:80])
    return tuple(map(float, text.split()))


def _pings(text: str) -> dict[str, Replies]:
    return {address: Replies(result) for address, result in re.findall(r"^(\S+) (all|small|none)$", text, re.MULTILINE)}


def _neighbours(text: str) -> tuple[NeighbourEntry, ...]:
    return tuple(NeighbourEntry(*fields) for fields in _NEIGHBOUR.findall(text))


def _errors(text: str) -> tuple[str, ...]:
    """Return the last lines that differ in more than their numbers."""
    lines = (" ".join(line.split())[:_MAX_ERROR_LENGTH] for line in text.splitlines() if line.strip())
    return tuple({re.sub(r"[0-9]+", "", line): line for line in lines}.values())[-_MAX_ERRORS:]
