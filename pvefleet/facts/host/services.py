"""What systemd reports about the services of Proxmox VE, and the end of the journal of each stopped service.

The states take one ``systemctl`` call for each poll. A healthy node starts no program for the journals: systemd keeps a
link in /run/systemd/units for each unit from its start until it has stopped or failed.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass

from parsers.errors import ParseError
from pvefleet.facts.host.machine import Machine
from pvefleet.facts.observation import Seen
from pvefleet.facts.section import ParsedSection
from pvefleet.facts.single_source import section_of
from pvefleet.facts.sources import Answers, Source, expecting
from pvefleet.facts.task_logs import WITHOUT_OPTIONS

WEB_DAEMONS = ("pvedaemon", "pveproxy", "pvestatd")
SCHEDULER = "pvescheduler"
HA_DAEMONS = ("watchdog-mux", "pve-ha-crm", "pve-ha-lrm")
UNITS = ("corosync", "pve-cluster", *WEB_DAEMONS, SCHEDULER, "pve-firewall", *HA_DAEMONS)
"""The units whose state is read."""
BOOT_SECONDS = 300.0
"""For so long after a boot, a service may wait for the units before it, and a CRM for the lock of the old master."""
_INVOCATIONS = "/run/systemd/units"
_WANTED = "/etc/systemd/system/multi-user.target.wants"
_MAX_UNITS, _MAX_LINES = 16, 40
_LOOP_RESTARTS, _STABLE_SECONDS = 3, 30.0
_ACTIVE_STATES = {
    **{state: state for state in ("active", "activating", "deactivating", "inactive", "failed")},
    **dict.fromkeys(("reloading", "refreshing"), "active"),
}

_SHOW = f"systemctl show -p Id,ActiveState,Job,NRestarts,ActiveEnterTimestampMonotonic,UnitFileState {' '.join(UNITS)}"
STATES_SOURCE = Source("unit-states", _SHOW, 4)
_PRINT_JOURNAL = f"""\
  echo "unit $unit"
  lines=$(journalctl -q --no-pager -b -u "$unit" -n {_MAX_LINES} -o short-unix) || exit
  printf '%s\\n' "$lines" | grep -a '^[0-9]' | {WITHOUT_OPTIONS}"""
_READ_LOOP_JOURNALS = f"""\
states=$({_SHOW}) || exit
for unit in $(printf '%s\\n\\n' "$states" | awk -F= '$1 == "Id" {{ id = $2 }} $1 == "NRestarts" {{ restarts = $2 }}
  !NF {{ if (restarts) print id; restarts = 0 }}'); do
  unit=${{unit%.service}}
{_PRINT_JOURNAL}
done
"""
_READ_JOURNALS = f"""\
[ -d {_INVOCATIONS} ] || exit 0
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
  [ ! -L "{_INVOCATIONS}/invocation:$unit.service" ] && [ $((stopped += 1)) -le {_MAX_UNITS} ] || continue
{_PRINT_JOURNAL}
done
"""
_READ_RECENT_ERRORS = f"""\
for unit in pveproxy {SCHEDULER}; do
  echo "unit $unit"
  lines=$(journalctl -q --no-pager -b -u "$unit" -p err --since=-3min -n {_MAX_LINES} -o short-unix) || exit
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


@dataclass(frozen=True, slots=True)
class UnitStatus:
    """The properties of one unit. Decisions use :mod:`pvefleet.model.services` instead.

    Attributes:
        active_state: active, activating, deactivating, inactive or failed.
        restarts: how often systemd has restarted the unit since it was started by a boot or a command.
        active_since: the uptime at which the unit last became active.
    """

    active_state: str
    has_job: bool
    restarts: int
    active_since: float
    is_disabled: bool

    @property
    def is_queued(self) -> bool:
        """Whether the unit waits for its turn to start. ``systemctl is-active`` calls such a unit inactive."""
        return self.has_job and self.active_state in ("inactive", "failed")

    def is_looping(self, machine: Machine | None) -> bool:
        """Check that systemd keeps restarting the unit, and that the unit has not stayed active since."""
        is_repeated = self.restarts >= _LOOP_RESTARTS
        if self.active_state == "active":
            return is_repeated and machine is not None and abs(machine.uptime - self.active_since) < _STABLE_SECONDS
        # During a boot, a unit may fail once because it has started too early.
        has_failed = self.restarts > 0 and machine is not None and machine.uptime > BOOT_SECONDS
        if self.active_state == "activating":
            return is_repeated or has_failed
        return is_repeated and (self.has_job or self.active_state == "deactivating")


def parse_unit_states(answers: Answers) -> Seen[Mapping[str, UnitStatus]]:
    """Return the status of each of :data:`UNITS`. An older recording has only some of them."""
    return answers.read(STATES_SOURCE.name, "systemctl show", _parse_states)


def _parse_states(text: str) -> Mapping[str, UnitStatus]:
    units = {}
    for block in text.strip().split("\n\n"):
        shown = dict(line.partition("=")[::2] for line in block.splitlines())
        with expecting("systemctl show", "expected a unit in a known state", block):
            units[shown["Id"].removesuffix(".service")] = UnitStatus(
                active_state=_ACTIVE_STATES[shown["ActiveState"]],
                has_job=bool(shown.get("Job")),
                restarts=int(shown.get("NRestarts", 0)),
                active_since=int(shown.get("ActiveEnterTimestampMonotonic", 0)) / 1e6,
                is_disabled=shown.get("UnitFileState", "").startswith(("disabled", "masked")),
            )
    return units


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


UNIT_STATES = ParsedSection("stopped-daemons", (STATES_SOURCE,), parse_unit_states, notes_only=True)
UNIT_JOURNALS = section_of(
    Source("unit-journals", _READ_JOURNALS, 4), "the journals of stopped services", _parse_journals, notes_only=True
)
"""A report that requests this section quotes the journal in each finding about a service that is down."""
LOOP_JOURNALS = section_of(
    Source("loop-journals", _READ_LOOP_JOURNALS, 4),
    "the journals of restarting services",
    _parse_journals,
    notes_only=True,
)
"""The journals of the units that systemd has restarted repeatedly. Such a unit has its link most of the time."""
RECENT_ERRORS = section_of(
    Source("recent-errors", _READ_RECENT_ERRORS, 4), "the recent errors of services", _parse_journals, notes_only=True
)
"""The last errors of the services whose workers can fail while systemd calls the unit active."""
