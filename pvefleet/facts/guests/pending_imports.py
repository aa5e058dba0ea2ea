"""The pending imports of a node: processes that receive a guest volume for a replication or migration.

Only the processes reveal every import. A full receive has no ``%recv`` dataset, and other storage types have no marker.
"""

from __future__ import annotations

import re
from dataclasses import dataclass
from enum import StrEnum

from parsers.errors import ParseError
from pvefleet.facts.observation import Seen
from pvefleet.facts.sources import Answers, Source

IMPORT_COMMANDS = ("pvesm import", "zfs recv", "zfs receive", "zfs rollback", "zfs destroy")
PROC_ASSIGNMENT = "proc=/proc\n"
# Reading the command line of a stuck process can block, but reading its name cannot. grep's exit status is 2 whenever a
# process has just ended, so grep proves that it has read the whole list by finding itself at the end.
LIST_PROCESSES = rf"""{PROC_ASSIGNMENT}
list_processes() {{
  complete=
  for match in $(LC_ALL=C grep -HsxE 'pvesm|zfs|grep' "$proc"/[0-9]*/comm /proc/self/comm); do
    case $match in
    /proc/self/*) complete=yes ;;
    *:pvesm | *:zfs)
      directory=${{match%/*}}
      command=$(tr '\0\n' '  ' 2>/dev/null <"$directory/cmdline") || [ ! -e "$directory/cmdline" ] || return 1
      case $command in
      {" | ".join(f"*'{name} '*" for name in IMPORT_COMMANDS)}) printf '%s %s\n' "${{directory##*/}}" "$command" ;;
      esac ;;
    esac
  done
  [ -n "$complete" ]
}}
"""
"""Defines ``list_processes``, which prints the PID and the command line of each process that may belong to an import.

Other calls of ``pvesm`` can have a password among their arguments.
"""

SOURCE = Source("pending-imports", f"{LIST_PROCESSES}list_processes", 3)

PROGRAM_PREFIX = r"(\S+ )?(-\S+ )*\S*"
"""Matches an interpreter, its flags and the program's directory, in Python and in ``grep -E``.

It cannot match the sender's ``ssh HOST pvesm import``, which has two arguments before the program that are not flags.
"""


class Role(StrEnum):
    """The part that a process plays in an import."""

    IMPORT = "import"
    """``pvesm import``. If the transfer fails, its error handler rolls back or destroys the volume by name."""
    RECEIVE = "receive"
    """``zfs recv``."""
    CLEANUP = "cleanup"
    """The ``zfs rollback`` or ``zfs destroy`` of the error handler."""


_COMMANDS = {
    Role.IMPORT: re.compile(rf"{PROGRAM_PREFIX}pvesm import (?P<volume>\S+)( \S+ (?P<stream>\S+))?.*"),
    Role.RECEIVE: re.compile(rf"{PROGRAM_PREFIX}zfs (recv|receive) (.* )?(?P<volume>[^@ ]+)(@\S+)?"),
    Role.CLEANUP: re.compile(rf"{PROGRAM_PREFIX}zfs (rollback|destroy) -r -- (?P<volume>[^@ ]+)(@\S+)?"),
}
# The volume ID of a linked clone begins with its base volume, which belongs to the template.
_OWNER = re.compile(r"[:/][a-z]+-([0-9]+)-[^/]*$")
_SNAPSHOT = re.compile(r" --?snapshot (\S+)")


@dataclass(frozen=True, slots=True)
class PendingImport:
    """One process of an import.

    Attributes:
        volume: the volume ID for ``pvesm``, and the dataset for ``zfs``.
        stream: the input of ``pvesm import``: ``-``, ``tcp://…``, ``unix://…`` or a file.
        snapshot: the snapshot that ``pvesm import`` receives, if any.
    """

    pid: int
    role: Role
    vmid: int
    volume: str
    command: str
    stream: str = ""
    snapshot: str = ""


def parse_pending_imports(answers: Answers) -> Seen[tuple[PendingImport, ...]] | None:
    """Return the imports into guest volumes, or None for a recording from before this source existed."""
    return answers.read_if_requested(SOURCE.name, "the list of pvesm and zfs processes", _parse)


def _parse(text: str) -> tuple[PendingImport, ...]:
    found = []
    for number, line in enumerate(filter(None, text.split("\n")), 1):
        pid, _, command = line.rstrip().partition(" ")
        if not pid.isdecimal():
            raise ParseError(SOURCE.name, "expected a PID and a command line", line=number, excerpt=line)
        for role, pattern in _COMMANDS.items():
            if (match := pattern.fullmatch(command)) and (owner := _OWNER.search(match["volume"])):
                stream = match.groupdict().get("stream") or ""
                snapshot = option[1] if (option := _SNAPSHOT.search(command)) else ""
                found.append(PendingImport(int(pid), role, int(owner[1]), match["volume"], command, stream, snapshot))
    return tuple(found)
