"""The black box's records of which guests ran before a node's boot, and the node's task history since then."""

from __future__ import annotations

import json
from dataclasses import dataclass
from typing import Any

from parsers import task_index
from parsers.errors import ParseError
from pvefleet.facts.black_box import FOLDER, LAST_SEEN, LastSeen, parse_summary
from pvefleet.facts.observation import Seen
from pvefleet.facts.section import ParsedSection
from pvefleet.facts.sources import Answers, Source

_BOOTS, _HISTORY = "boot-records", "task-history"
_TASKS = "/var/log/pve/tasks"
_FORMAT = 1


@dataclass(frozen=True, slots=True)
class RunningGuests:
    """The VMIDs that ran on a node at the time *at*, in seconds since the epoch by that node's clock."""

    at: float
    fingerprint: str
    vmids: frozenset[int]


@dataclass(frozen=True, slots=True)
class BootRecord:
    """What one black box keeps about the boots of a node.

    Attributes:
        boot_id: the boot in which the node was last recorded; empty if an older agent wrote the record.
        before: what ran before that boot.
        latest: what counts as running if that boot has ended.
    """

    node: str
    boot_id: str
    before: RunningGuests | None
    latest: RunningGuests


@dataclass(frozen=True, slots=True)
class TaskHistory:
    """A node's tasks in the order in which they started. Those that ended before *complete_since* may be missing."""

    complete_since: int
    tasks: tuple[task_index.Task, ...]


# An older agent writes only the summary in last-seen.
_READ_BOOTS = f"""\
for summary in {LAST_SEEN}/*.json; do
  [ ! -e "$summary" ] || [ -e "{FOLDER}/boots/${{summary##*/}}" ] || cat "$summary" || exit 3
done
for record in {FOLDER}/boots/*.json; do [ ! -e "$record" ] || cat "$record" || exit 3; done
"""

# Proxmox VE renames "index" to "index.1" at 50 kB. The command substitution drops the NULs that a power cut leaves.
_READ_HISTORY = f"""\
cd {_TASKS} || exit 3
if [ -e index.1 ]; then echo rotated; else echo complete; fi
for file in index.1 index active; do
  [ -e "$file" ] || continue
  tasks=$(cat "$file") || exit 3
  [ -z "$tasks" ] || printf '%s\\n' "$tasks"
done
"""


def parse_boot_records(answers: Answers) -> Seen[tuple[BootRecord, ...]]:
    """Return the records in a node's black box. There are none without the agent."""
    return answers.read(_BOOTS, f"{FOLDER}/boots", lambda text: tuple(map(_boot_record, text.splitlines())))


def _boot_record(line: str) -> BootRecord:
    try:
        record = json.loads(line)
        if "boot_id" not in record:
            return _from_summary(parse_summary(line))
        if record["format"] != _FORMAT:
            raise ParseError(_BOOTS, f"the record was written by a newer pvefleet (format {record['format']})")
        before = _running(record["before"]) if record["before"] else None
        return BootRecord(str(record["node"]), str(record["boot_id"]), before, _running(record["latest"]))
    except ParseError:
        raise
    except (ValueError, KeyError, TypeError, RecursionError) as error:
        raise ParseError(_BOOTS, "the record is corrupt", excerpt=line[:80]) from error


def _running(record: dict[str, Any]) -> RunningGuests:
    return RunningGuests(float(record["at"]), str(record["fingerprint"]), frozenset(map(int, record["vmids"])))


def _from_summary(summary: LastSeen) -> BootRecord:
    vmids = frozenset(guest.vmid for guest in summary.guests if guest.state == "running")
    return BootRecord(summary.node, "", None, RunningGuests(summary.at, summary.fingerprint, vmids))


def parse_task_history(answers: Answers) -> Seen[TaskHistory]:
    """Return all tasks that the node still lists."""
    return answers.read(_HISTORY, _TASKS, _history)


def _history(text: str) -> TaskHistory:
    extent, _, listing = text.partition("\n")
    if extent not in ("rotated", "complete"):
        raise ParseError(_HISTORY, "expected the extent of the task history", excerpt=extent[:80])
    listed = task_index.read(listing)
    tasks: dict[str, task_index.Task] = {}
    for task in listed:
        # A task that has just ended can be in two files, and "active" may still list it as running.
        if task.endtime is not None or task.upid.text not in tasks:
            tasks[task.upid.text] = task
    since = (listed[0].endtime or listed[0].upid.starttime) if listed and extent == "rotated" else 0
    return TaskHistory(since, tuple(sorted(tasks.values(), key=lambda task: (task.upid.starttime, task.upid.pstart))))


BOOT_RECORDS = ParsedSection(_BOOTS, (Source(_BOOTS, _READ_BOOTS, 4),), parse_boot_records)
"""For each node, the guests that ran before its last recorded boot and during it."""
TASK_HISTORY = ParsedSection(_HISTORY, (Source(_HISTORY, _READ_HISTORY, 4),), parse_task_history)
"""The node's last 500 to 1,000 Proxmox VE tasks."""
