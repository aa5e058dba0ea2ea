"""A node's iSCSI sessions, as the kernel reports them."""

from __future__ import annotations

from dataclasses import dataclass

from parsers.errors import ParseError
from pvefleet.facts.single_source import section_of
from pvefleet.facts.sources import Source


@dataclass(frozen=True, slots=True)
class IscsiSession:
    """An iSCSI session. *state* is ``LOGGED_IN``, ``FAILED`` or ``FREE``; *disks* are names such as ``sdc``."""

    state: str
    target: str
    portal: str
    disks: tuple[str, ...]


_SESSIONS = """\
for session in /sys/class/iscsi_session/session*; do
  read -r state <"$session/state" && read -r target <"$session/targetname" || continue
  portal=unknown disks=
  read -r portal <"/sys/class/iscsi_connection/connection${session##*/session}:0/persistent_address"
  for disk in "$session"/device/target*/*/block/*; do [ ! -e "$disk" ] || disks="$disks ${disk##*/}"; done
  echo "$state ${target:-unknown} ${portal:-unknown}$disks"
done 2>/dev/null
"""

_ISCSI = Source("iscsi-sessions", _SESSIONS, 3)


def _sessions(text: str) -> tuple[IscsiSession, ...]:
    sessions = []
    for line in text.splitlines():
        columns = line.split()
        if len(columns) < 3 or not columns[0].isupper():
            raise ParseError("iscsi_session", "expected the state, target and portal of a session", excerpt=line[:80])
        sessions.append(IscsiSession(columns[0], columns[1], columns[2], tuple(columns[3:])))
    return tuple(sessions)


ISCSI_SESSIONS = section_of(_ISCSI, "/sys/class/iscsi_session", _sessions, notes_only=True)
"""The node's iSCSI sessions."""
