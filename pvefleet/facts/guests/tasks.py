"""The Proxmox VE tasks that start, stop or migrate guests on a node, with the errors of failed tasks."""

from __future__ import annotations

import re
from dataclasses import dataclass

from parsers import task_index
from parsers.errors import ParseError
from pvefleet.core import failure_reason
from pvefleet.facts.observation import Seen
from pvefleet.facts.section import ParsedSection
from pvefleet.facts.sources import Answers, Source
from pvefleet.facts.task_logs import WITHOUT_OPTIONS

CONSOLE_TASKS = frozenset({"vncproxy", "spiceproxy", "vncshell", "spiceshell"})
"""The task types of guest consoles and node shells. They last as long as the window is open and block nothing."""
_NAME = "guest-task-logs"
_FOLDER = "/var/log/pve/tasks"
_TYPES = "(qm|vz)(start|stop|shutdown|reboot|rollback)|qmigrate|vzmigrate|startall|stopall|migrateall"
_MAX_TASKS, _MAX_LOGS, _MAX_LOG_LINES, _MAX_ERROR_LINES = 200, 20, 40, 3
_PROBLEM = re.compile(r"error|fail|unable|cannot|can't|could not|does not exist|no such", re.IGNORECASE)
"""Only these lines of a log leave the node. The others include whatever a hook script prints."""

# "active" lists the running tasks and the last 25 finished tasks. "index" lists finished tasks, the newest last.
_READ = f"""\
[ -d {_FOLDER} ] || exit 0
cd {_FOLDER} || exit 3
set --
for file in index.1 index active; do [ ! -e "$file" ] || set -- "$@" "$file"; done
[ $# -gt 0 ] || exit 0
tasks=$(grep -ahE '^UPID:([^:]*:){{4}}({_TYPES}):' "$@") || {{ [ $? = 1 ]; exit; }}
tasks=$(printf '%s\\n' "$tasks" | tail -n {_MAX_TASKS} | {WITHOUT_OPTIONS})
printf '%s\\n' "$tasks"
printf '%s\\n' "$tasks" | grep -avE '^[^ ]*( [01])?( [0-9A-F]{{8}} (OK|WARNINGS: [0-9]+))?$' | cut -d ' ' -f 1 |
  sort -t : -k 5,5 | uniq | tail -n {_MAX_LOGS} | while read -r upid; do
    start=${{upid#UPID:*:*:*:}} start=${{start%%:*}}
    echo "log $upid"
    tail -n {_MAX_LOG_LINES} "${{start#???????}}/$upid" 2>/dev/null |
      grep -aiE "{_PROBLEM.pattern}|kvm: " | awk '{{ print "| " $0 }}'
  done | {WITHOUT_OPTIONS}
"""

SOURCES = (Source(_NAME, _READ, 4),)

_TIMESTAMP = re.compile(r"[0-9]{4}-[0-9]{2}-[0-9]{2} [0-9:]{8} ")


@dataclass(frozen=True, slots=True)
class GuestTask:
    """One task.

    Attributes:
        type: such as ``qmstart`` or ``vzmigrate``.
        vmid: None for a task that handles all guests of the node, such as ``startall``.
        ended_at: seconds since the epoch by the node's clock; None while the task runs.
        errors: the error lines of its log; empty unless the task failed.
    """

    type: str
    vmid: int | None
    ended_at: int | None
    errors: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class GuestTasks:
    """The recent tasks of one node in the order in which they started, and the node's clock when they were read."""

    clock: float
    tasks: tuple[GuestTask, ...]


def parse_guest_tasks(answers: Answers) -> Seen[GuestTasks]:
    """Return the node's recent tasks that start, stop or move guests."""
    return answers.read(_NAME, _FOLDER, lambda text: GuestTasks(answers.ended, _parse(text)))


def _parse(text: str) -> tuple[GuestTask, ...]:
    listing, *sections = f"\n{text}".split("\nlog ")
    logs: dict[str, list[str]] = {}
    for section in sections:
        upid, *lines = section.splitlines() or [""]
        if not all(line.startswith("|") for line in lines):
            raise ParseError(_NAME, "expected the lines of a task log", excerpt=section[:80])
        logs[upid] = [line[2:] for line in lines]
    tasks = task_index.in_start_order(task_index.read(listing.lstrip("\n")))
    return tuple(_guest_task(task, logs.get(task.upid.text, [])) for task in tasks)


def _guest_task(task: task_index.Task, log: list[str]) -> GuestTask:
    vmid = int(task.upid.id) if task.upid.id.isdecimal() else None
    errors = () if task.status is None or task.succeeded else error_lines(log, task.status)
    return GuestTask(task.upid.type, vmid, task.endtime, errors)


def error_lines(log: list[str], status: str) -> tuple[str, ...]:
    """Return the lines that explain a failure. The status alone is often only "QEMU exited with code 1"."""
    summary = failure_reason.first_error(log) or status
    lines = [_TIMESTAMP.sub("", line, count=1).strip() for line in log]
    before_summary = next((lines[:at] for at, line in enumerate(lines) if summary in line), lines)
    causes = [line for line in before_summary if _PROBLEM.search(line) or line.startswith("kvm: ")]
    return (*list(dict.fromkeys(causes))[: _MAX_ERROR_LINES - 1], summary)


GUEST_TASKS = ParsedSection("guest-tasks", SOURCES, parse_guest_tasks)
"""The node's recent tasks that start, stop or migrate guests, with the error lines of failed tasks."""
