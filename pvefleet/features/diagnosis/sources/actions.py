"""Which user has written the configuration of a guest, according to Proxmox VE's task log and cluster log."""

from __future__ import annotations

from dataclasses import dataclass

from parsers import task_index
from pvefleet.facts.observation import Seen
from pvefleet.facts.section import ParsedSection
from pvefleet.facts.single_source import section_of
from pvefleet.facts.sources import Answers, Source, expecting, read_once

UPDATE = "update"
"""The type of an action from the cluster log. ``qm set`` and most edits in the web interface start no task."""
_CHANGING = "(qm|vz)(create|destroy|restore|rollback|template)|qmconfig|qmmove|move_volume|resize"
_ROUTINE = ("vzdump", "qmigrate", "vzmigrate", "qmsnapshot", "vzsnapshot", "qmdelsnapshot", "vzdelsnapshot")
_DIRECTORY, _CLUSTER_LOG = "/var/log/pve/tasks", "/etc/pve/.clusterlog"
_MAX_TASKS = 2000

# The status of a task and the arguments of an update may contain secrets, so they do not leave the node.
_TASKS = f"""\
[ -d {_DIRECTORY} ] || exit 0
cd {_DIRECTORY} || exit 3
set --
for file in index.1 index active; do [ ! -e "$file" ] || set -- "$@" "$file"; done
[ $# -gt 0 ] || exit 0
pattern='^UPID:([^:]*:){{4}}({_CHANGING}|{"|".join(_ROUTINE)}):[0-9]*:[^: ]+:(( 1)? [0-9A-F]{{8}})?'
tasks=$(grep -ahoE "$pattern" "$@") || {{ [ $? = 1 ]; exit; }}
printf '%s\\n' "$tasks" | tail -n {_MAX_TASKS}
"""
_UPDATES = rf"""log=$({read_once(_CLUSTER_LOG)}) || exit
printf '%s\n' "$log" |
  LC_ALL=C sed -nE 's/^[^a-z]*"uid".*"time": ([0-9]+),.*"user": "([^" ]+)", "msg": "update VM ([0-9]+):.*/\1 \3 \2/p'
"""


@dataclass(frozen=True, slots=True)
class GuestAction:
    """A task or an update that has written the configuration of a guest.

    Attributes:
        type: the type of the task, such as ``qmrestore``, or :data:`UPDATE`.
        vmid: empty for a backup of several guests.
        started_at, ended_at: in seconds since the epoch. A running task ends at the time of the poll.
    """

    type: str
    vmid: str
    user: str
    started_at: float
    ended_at: float

    @property
    def is_routine(self) -> bool:
        """Whether the action writes the configuration without changing a setting."""
        return self.type in _ROUTINE


def _parse_tasks(text: str, now: float) -> tuple[GuestAction, ...]:
    ended: dict[task_index.Upid, float] = {}
    for line in text.splitlines():
        name, *rest = line.split(" ")
        upid = task_index.read_upid(name)
        with expecting("guest-action-tasks", "invalid end time", line):
            # "active" may still list a task as running that "index" lists as finished.
            ended[upid] = int(rest[-1], 16) if rest else ended.get(upid, now)
    return tuple(GuestAction(upid.type, upid.id, upid.user, upid.starttime, end) for upid, end in ended.items())


def _parse_updates(text: str) -> tuple[GuestAction, ...]:
    with expecting("guest-updates", "expected a time, a VMID and a user", text):
        rows = [line.split(" ") for line in text.splitlines()]
        return tuple(GuestAction(UPDATE, vmid, user, int(at), int(at)) for at, vmid, user in rows)


def _tasks(answers: Answers) -> Seen[tuple[GuestAction, ...]]:
    return answers.read("guest-action-tasks", _DIRECTORY, lambda text: _parse_tasks(text, answers.ended))


ACTION_TASKS = ParsedSection("guest-action-tasks", (Source("guest-action-tasks", _TASKS, 4),), _tasks)
UPDATES = section_of(Source("guest-updates", _UPDATES, 4, needs_pmxcfs=True), _CLUSTER_LOG, _parse_updates)
"""The updates of VMs among the last 50 messages of the cluster log."""
