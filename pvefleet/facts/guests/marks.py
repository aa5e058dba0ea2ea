"""Locks, snapshots and active tasks of a node's own guests. This section is polled often, so it reads little."""

from __future__ import annotations

from dataclasses import dataclass
from functools import lru_cache

from parsers import guest_conf, replication_state
from parsers.errors import ParseError
from parsers.guest_conf import GuestConf
from parsers.task_index import Task
from pvefleet.facts.guests import configs as guest_configs
from pvefleet.facts.guests.replication import PROCESSES, STATE, processes
from pvefleet.facts.observation import Seen
from pvefleet.facts.section import ParsedSection
from pvefleet.facts.sources import Answers, Source


@dataclass(frozen=True, slots=True)
class MarkedGuest:
    """The part of a guest's configuration that waiting steps need.

    *conf* has the identity, lock, template flag, startup option, parent and snapshots with their ``keep`` lines, and
    other keys only if the poll read the complete file anyway. It is None if the lines could not be parsed, and
    *problem* then has the reason.
    """

    vmid: int
    type: str
    conf: GuestConf | None
    problem: str = ""


@dataclass(frozen=True, slots=True)
class GuestMarks:
    """A node's own guests with their locks and snapshots, its running tasks, and the VMIDs being replicated now."""

    guests: Seen[tuple[MarkedGuest, ...]]
    tasks: Seen[tuple[Task, ...]]
    syncing: Seen[frozenset[int]]


NAME = "guest-marks"
_IDENTITY = "name|hostname|meta|smbios1|net[0-9]+"
MARKED = rf"^(lock|template|startup|parent|snapstate|snaptime|vmstate|{_IDENTITY}): |^\[|^# *[Kk][Ee][Ee][Pp]"
# Each snapshot repeats the guest's identity, and these lines are dropped. So is free text.
_MARKS = rf"""
cd /etc/pve/local/ || exit 3
{guest_configs.CONFIGS}found=$(configs qemu-server && configs lxc) || exit 3
[ -n "$found" ] || exit 0
echo "$found"
grep -HsE '{MARKED}' -- $found |
  awk -F : '$1 != file {{ file = $1; old = 0 }} $2 ~ /^\[/ {{ old = 1 }} old && $2 ~ /^({_IDENTITY})$/ {{ next }}
    $2 ~ /^#/ {{ print $1 ":#keep"; next }}
    $2 == "smbios1" {{ if (match($0, /uuid=[0-9A-Fa-f-]+/)) print $1 ":smbios1: " substr($0, RSTART, RLENGTH); next }}
    {{ print }}'
"""
# Usually nothing is being replicated, and then this is one short command.
_SYNCING = f"grep -s '\"pid\"' {STATE} || exit 0\n{PROCESSES}"

SOURCES = (
    Source(NAME, _MARKS, 6, needs_pmxcfs=True),
    Source("guest-syncs", _SYNCING, 3, quick=True),
    guest_configs.TASKS_SOURCE,
)


def parse_guest_marks(answers: Answers) -> GuestMarks:
    """Return the locks, snapshots and tasks of a node's own guests."""
    return GuestMarks(
        guests=guest_configs.own_files(answers, NAME, MARKED).map(lambda files: tuple(map(_guest, files))),
        tasks=guest_configs.tasks(answers),
        syncing=answers.read("guest-syncs", STATE, _syncing),
    )


def _guest(file: guest_configs.OwnFile) -> MarkedGuest:
    conf, problem = (file.conf, "") if file.conf else _conf(file.lines)
    return MarkedGuest(file.vmid, file.type, conf, problem)


@lru_cache(maxsize=1 << 14)
def _conf(text: str) -> tuple[GuestConf | None, str]:
    """Return the parsed lines, or None and the reason. Cached, because few guests change between polls."""
    try:
        return guest_conf.read(text), ""
    except ParseError as error:
        return None, error.reason


def _syncing(text: str) -> frozenset[int]:
    """Return the VMIDs for which the replication process named in the state file is still running."""
    if not text:
        return frozenset()
    state, _, stats = text.partition("\n")
    alive = {(process.pid, process.started) for process in processes(stats)}
    return frozenset(
        job_state.guest for job_state in replication_state.read(state) if (job_state.pid, job_state.ptime) in alive
    )


GUEST_MARKS = ParsedSection("guest-marks", SOURCES, parse_guest_marks)
"""Locks, snapshots and active tasks of the node's own guests, for steps that wait for hundreds of guests.

If it is requested alone or only with TASKS, the poll omits BASE, which costs more than both together.
"""
