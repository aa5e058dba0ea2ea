"""Which services of a node are not running, and the end of their journals. A healthy node starts no program for this.

systemd keeps a link in /run/systemd/units for each unit from its start until it has stopped or failed.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass

from parsers.errors import ParseError
from pvefleet.facts.observation import Seen
from pvefleet.facts.section import ParsedSection
from pvefleet.facts.sources import Answers, Source
from pvefleet.facts.task_logs import WITHOUT_OPTIONS

WEB_DAEMONS = ("pvedaemon", "pveproxy", "pvestatd")
SCHEDULER = "pvescheduler"
_UNITS = "/run/systemd/units"
_WANTED = "/etc/systemd/system/multi-user.target.wants"
_MAX_UNITS, _MAX_LINES = 16, 40

_READ_STOPPED = f"""\
[ -d {_UNITS} ] || return 0
for unit in {" ".join(WEB_DAEMONS)}; do [ -L {_UNITS}/invocation:$unit.service ] || echo $unit; done
[ -L {_UNITS}/invocation:{SCHEDULER}.service ] || [ -L {_WANTED}/{SCHEDULER}.service ] || echo {SCHEDULER}
"""
_READ_JOURNALS = f"""\
[ -d {_UNITS} ] || exit 0
set -- pve-cluster {" ".join(WEB_DAEMONS)} pvescheduler
[ ! -e /etc/corosync/corosync.conf ] || set -- "$@" corosync
[ ! -L {_WANTED}/corosync-qdevice.service ] || set -- "$@" corosync-qdevice
[ ! -L {_WANTED}/pve-ha-lrm.service ] || set -- "$@" watchdog-mux pve-ha-crm pve-ha-lrm
[ ! -L {_WANTED}/pve-firewall.service ] || set -- "$@" pve-firewall
for link in /etc/systemd/system/ceph-*.target.wants/*@*.service /run/systemd/system/ceph-*.target.wants/*@*.service; do
  [ ! -L "$link" ] || set -- "$@" "${{link##*/}}"
done
stopped=0
for unit; do
  unit=${{unit%.service}}
  [ ! -L "{_UNITS}/invocation:$unit.service" ] && [ $((stopped += 1)) -le {_MAX_UNITS} ] || continue
  echo "unit $unit"
  lines=$(journalctl -q --no-pager -b -u "$unit" -n {_MAX_LINES} -o short-unix) || exit
  printf '%s\\n' "$lines" | grep -a '^[0-9]' | {WITHOUT_OPTIONS}
done
"""
_ENTRY = re.compile(r"(\d{1,12}\.\d+) \S+ (\S+?)(?:\[\d+\])?: (.*)")


@dataclass(frozen=True, slots=True)
class JournalEntry:
    """One message of a unit. *at* is in seconds since the epoch; *program* is ``systemd`` for systemd's own."""

    at: float
    program: str
    message: str


def parse_stopped_daemons(answers: Answers) -> Seen[tuple[str, ...]]:
    """Return those of :data:`WEB_DAEMONS` that are neither running nor starting.

    Procedures stop the scheduler for a time, so it is included only if it is also disabled.
    """

    def parse(text: str) -> tuple[str, ...]:
        if not set(text.split()) <= {*WEB_DAEMONS, SCHEDULER}:
            raise ParseError(_UNITS, "expected unit names", excerpt=text[:80])
        return tuple(text.split())

    return answers.read("stopped-daemons", _UNITS, parse)


def parse_unit_journals(answers: Answers) -> Seen[Mapping[str, tuple[JournalEntry, ...]]]:
    """Return the last messages since boot, oldest first, of each unit that should run and does not."""
    return answers.read("unit-journals", "the journals of stopped services", _parse_journals)


def _parse_journals(text: str) -> Mapping[str, tuple[JournalEntry, ...]]:
    before, *parts = f"\n{text}".split("\nunit ")
    if before.strip():
        raise ParseError("journalctl", "expected a unit name", excerpt=before[:80])
    journals = {}
    for part in parts:
        unit, *lines = part.split("\n")
        # The further lines of a multi-line message are indented, and are left out.
        matches = filter(None, map(_ENTRY.fullmatch, lines))
        journals[unit] = tuple(JournalEntry(float(match[1]), match[2], match[3].strip()) for match in matches)
    return journals


STOPPED_DAEMONS = ParsedSection(
    "stopped-daemons",
    (Source("stopped-daemons", _READ_STOPPED, 2, quick=True, inline=True),),
    parse_stopped_daemons,
    notes_only=True,
)
UNIT_JOURNALS = ParsedSection(
    "unit-journals", (Source("unit-journals", _READ_JOURNALS, 4),), parse_unit_journals, notes_only=True
)
"""A report that requests this section quotes the journal in each finding about a service that is down."""
