"""The state of a node's replication jobs in /var/lib/pve-manager/pve-replication-state.json, and their due times."""

from __future__ import annotations

import json
import os
import time
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from lab.pve import locking, tasks
from lab.pve.cfs import read_once
from lab.pve.layout import ETC_PVE, node_name

from . import calendar, config
from .config import Job

FILE = Path("/var/lib/pve-manager/pve-replication-state.json")
RETRY_MINUTES = (5, 10, 15)
LONGEST_RETRY = 30 * 60
_LOCK = locking.DIRECTORY / "pve-manager/pve-replication-state.lck"

Entry = dict[str, Any]
State = dict[str, dict[str, Entry]]


def read(file: Path = FILE) -> State:
    """Return the state of all jobs, which is empty if the file is missing or invalid."""
    try:
        return dict(json.loads(file.read_text()))
    except (FileNotFoundError, ValueError):
        return {}


def write(state: State, file: Path = FILE) -> None:
    """Replace the state file atomically."""
    file.parent.mkdir(parents=True, exist_ok=True)
    temporary = file.with_name(f"{file.name}.tmp.{os.getpid()}")
    temporary.write_text(json.dumps(state, separators=(",", ":")))
    temporary.rename(file)


def key(job: Job) -> str:
    """Return the key of a job's entry. The jobs of a guest are distinguished by their target."""
    return f"local/{job.target}"


def entry(state: State, job: Job) -> Entry:
    """Return a job's entry, with default values if the job has never run."""
    blank = {"last_iteration": 0, "last_try": 0, "last_sync": 0, "fail_count": 0}
    return blank | state.get(str(job.guest), {}).get(key(job), {})


def update(job: Job, **values: Any) -> None:
    """Update a job's entry. A value of None removes the field."""
    with locking.held(_LOCK, 10):
        state = read()
        fields = entry(state, job) | values
        state.setdefault(str(job.guest), {})[key(job)] = {
            name: value for name, value in fields.items() if value is not None
        }
        write(state)


def forget(job: Job) -> None:
    """Remove a job's entry."""
    with locking.held(_LOCK, 10):
        state = read()
        state.get(str(job.guest), {}).pop(key(job), None)
        write({vmid: entries for vmid, entries in state.items() if entries})


def replace_guest(vmid: int, entries: dict[str, Entry]) -> None:
    """Replace a guest's entries with those that a migration transferred."""
    with locking.held(_LOCK, 10):
        write(read() | {str(vmid): entries})


@dataclass(frozen=True, slots=True)
class Due:
    """A job of this node with its state, its next sync time and its guest type."""

    job: Job
    entry: Entry
    next_sync: int
    kind: str

    @property
    def order(self) -> tuple[int, int, int, str]:
        """The sort key that determines the order in which the scheduler runs jobs."""
        return (int(self.entry["last_iteration"]), self.next_sync, self.job.guest, self.job.id)


def online() -> set[str]:
    """Return the names of the nodes that are online."""
    members = json.loads(read_once(ETC_PVE / ".members"))
    return {name for name, node in members.get("nodelist", {}).items() if node["online"]}


def next_sync(job: Job, fields: Entry, members: set[str]) -> int:
    """Return the Unix time at which a job is due, where 1 means immediately and 0 means never."""
    if job.removal:
        return 1
    failures, last = int(fields["fail_count"]), int(fields["last_try"])
    if failures == 0:
        return calendar.next_event(calendar.parse(job.schedule), last) or 0
    if job.target not in members:
        return 0
    wait = RETRY_MINUTES[failures - 1] * 60 if failures <= len(RETRY_MINUTES) else LONGEST_RETRY
    return last + wait


def jobs() -> list[Due]:
    """Return the jobs of this node's guests, after updating the jobs of guests that have moved.

    If a guest was moved here manually, this node becomes the job's source. If this node was the target, the old source
    becomes the target. The state of guests that are no longer on this node is deleted.
    """
    local_node = node_name()
    with config.edit() as all_jobs:
        # Read the guest list under the lock. A guest that migrates away meanwhile has its job reversed, which must not
        # be undone.
        kinds = {
            int(vmid): guest["type"]
            for vmid, guest in json.loads(read_once(ETC_PVE / ".vmlist")).get("ids", {}).items()
            if guest["node"] == local_node
        }
        for job in all_jobs.values():
            if job.guest in kinds and job.source != local_node:
                if job.target == local_node and job.source:
                    job.options["target"] = job.source
                job.options["source"] = local_node
        local_jobs = [job for job in all_jobs.values() if job.guest in kinds and job.target != local_node]
    with locking.held(_LOCK, 10):
        state = read()
        kept = {vmid: entries for vmid, entries in state.items() if int(vmid) in kinds}
        if kept != state or not FILE.exists():
            write(kept)
    members = online()
    scheduled = []
    for job in local_jobs:
        fields = entry(kept, job)
        scheduled.append(Due(job, fields, next_sync(job, fields, members), kinds[job.guest]))
    return sorted(scheduled, key=lambda due: (due.job.guest, due.job.number))


def is_running(fields: Entry) -> bool:
    """Return whether the job's process is still running."""
    return "pid" in fields and tasks.start_ticks(int(fields["pid"])) == int(fields.get("ptime", -1))


def format_time(epoch: int) -> str:
    """Format a Unix time as `pvesr status` does."""
    return time.strftime("%Y-%m-%d_%H:%M:%S", time.localtime(epoch))
