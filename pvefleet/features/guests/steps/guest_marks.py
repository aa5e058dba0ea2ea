"""Checks for steps that wait to change a guest: is it on its node, is it unlocked, and does it have a snapshot?"""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass

from parsers.task_index import Task
from pvefleet.facts.guests.marks import MarkedGuest
from pvefleet.facts.guests.tasks import CONSOLE_TASKS
from pvefleet.model import cluster_health
from pvefleet.model.cached_per_facts import cached_per_facts
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests.guest import TYPE_LABELS
from pvefleet.model.guests.inventory import CLONE_LOCKS, CLONE_TASKS, held_by_backup
from pvefleet.model.runs.detached_tasks import is_not_running, task_on
from pvefleet.model.verdict import MET, Verdict, blocked, failed_permanently, unmet

_INCOMPLETE_MESSAGES = {
    "prepare": "the snapshot was only partially created",
    "delete": "the snapshot was only partially deleted",
}
_TRANSIENT_ERRORS = re.compile(
    r"is locked|can't lock file|got timeout|got lock request timeout|guest migration lock|dataset is busy"
    r"|no quorum|'/etc/pve/|Unable to load access control list"
)
"""Task errors that mean that a guest, a disk or a cluster file was busy, or that /etc/pve was not writable."""
_LOCK_TIMEOUT = re.compile(r"can't lock file '[^']*' - got timeout|got lock request timeout")


@dataclass(frozen=True, slots=True)
class _Index:
    guests: Mapping[tuple[str, int], MarkedGuest]
    syncing: frozenset[int]
    tasks: tuple[Task, ...]


@cached_per_facts
def _index(cluster: Cluster) -> _Index:
    nodes = cluster.responding_nodes
    return _Index(
        {(node.name, guest.vmid): guest for node in nodes for guest in node.marked_guests.or_else(())},
        frozenset().union(*(node.syncing_vmids.or_else(()) for node in nodes)),
        tuple(task for node in nodes for task in node.awaited_tasks.or_else(())),
    )


def marked_guest(cluster: Cluster, *, node: str, vmid: int) -> MarkedGuest | None:
    """Return a guest of *node*, or None if the node has no such guest or was not read."""
    return _index(cluster).guests.get((node, vmid))


def why_unread(cluster: Cluster, *, node: str, vmid: int) -> Verdict:
    """Return the verdict of a check that lacks the guest's configuration. A guest that has left does not come back."""
    if cluster.node(node).marked_guests.is_read and marked_guest(cluster, node=node, vmid=vmid) is None:
        return blocked(f"guest {vmid} is no longer on {node}")
    return unmet(f"the configuration of guest {vmid} could not be read on {node}")


def is_free_to_change(cluster: Cluster, *, node: str, vmid: int, removable_locks: tuple[str, ...] = ()) -> Verdict:
    """Check that the guest is on *node*, unlocked and not being replicated, and that /etc/pve is writable.

    A lock that a running task holds and a replication run can be waited for. The locks in *removable_locks* do not
    block if no task is running, because the caller removes them.
    """
    writable = cluster_health.is_pmxcfs_writable(cluster, node=node)
    if not writable.met:
        return writable
    guest = marked_guest(cluster, node=node, vmid=vmid)
    if guest is None:
        if not cluster.node(node).marked_guests.is_read:
            return unmet(f"the guests on {node} could not be read")
        return failed_permanently(f"guest {vmid} is no longer on {node}")
    name = f"{TYPE_LABELS[guest.type]} {vmid}"
    if guest.conf is None:
        return failed_permanently(f"the configuration of {name} could not be parsed: {guest.problem}")
    lock = guest.conf.get("lock")
    if lock and not cluster.node(node).awaited_tasks.is_read:
        return unmet(f"{name} is locked ({lock}), and the running tasks on {node} could not be read")
    if lock and lock_holding_tasks(cluster, guest):
        return unmet(f"{name} is locked ({lock})")
    if lock and lock not in removable_locks:
        return failed_permanently(f"{name} is locked ({lock}), but no task is running for it")
    return unmet(f"{name} is being replicated") if vmid in _index(cluster).syncing else MET


def is_not_locked_by_task(cluster: Cluster, *, node: str, vmid: int) -> Verdict:
    """Check that no running task holds the guest's lock on *node*. A stale lock passes, and so does a missing guest."""
    if not cluster.node(node).marked_guests.is_read:
        return unmet(f"the guests on {node} could not be read")
    guest = marked_guest(cluster, node=node, vmid=vmid)
    if guest and guest.conf and (lock := guest.conf.get("lock")) and lock_holding_tasks(cluster, guest):
        return unmet(f"{TYPE_LABELS[guest.type]} {vmid} is locked ({lock}) by a running task")
    return MET


def lock_holding_tasks(cluster: Cluster, guest: MarkedGuest) -> tuple[Task, ...]:
    """Return the tasks that may hold a guest's lock, including multi-guest backups and clones of another guest."""
    lock = guest.conf.get("lock") if guest.conf else None
    backed_up = guest.conf is not None and held_by_backup(guest.conf)
    return tuple(
        task
        for task in _index(cluster).tasks
        if (task.upid.id == str(guest.vmid) and task.upid.type not in CONSOLE_TASKS)
        or (backed_up and task.upid.type == "vzdump" and not task.upid.id.isdigit())
        or (lock in CLONE_LOCKS and task.upid.type in CLONE_TASKS)
    )


def has_snapshot(cluster: Cluster, *, node: str, vmid: int, name: str, existed: bool = False) -> Verdict:
    """Check that the guest has the complete snapshot *name*. Locks are ignored, because later tasks also set them.

    *existed* means that the plan has seen the snapshot, so that no task is going to create it.
    """
    guest = marked_guest(cluster, node=node, vmid=vmid)
    if guest is None or guest.conf is None:
        return why_unread(cluster, node=node, vmid=vmid)
    state = _snapstate(guest, name)
    if state is None:
        why = f"{TYPE_LABELS[guest.type]} {vmid} has no snapshot {name}"
        return blocked(why) if existed else unmet(why)
    if state:
        return unmet(f"snapshot {name} of {TYPE_LABELS[guest.type]} {vmid} is incomplete")
    return MET


def lacks_snapshot(cluster: Cluster, *, node: str, vmid: int, name: str) -> Verdict:
    """Check that the guest is known to have no snapshot *name*."""
    guest = marked_guest(cluster, node=node, vmid=vmid)
    if guest is None or guest.conf is None:
        return why_unread(cluster, node=node, vmid=vmid)
    exists = _snapstate(guest, name) is not None
    return unmet(f"{TYPE_LABELS[guest.type]} {vmid} still has snapshot {name}") if exists else MET


def has_no_incomplete_snapshot(cluster: Cluster, *, node: str, vmid: int, name: str) -> Verdict:
    """Check that no interrupted task has left a snapshot *name*, whose name Proxmox VE does not use again."""
    guest = marked_guest(cluster, node=node, vmid=vmid)
    if guest is None or guest.conf is None:
        return why_unread(cluster, node=node, vmid=vmid)
    if not _snapstate(guest, name):
        return MET
    why = f"{TYPE_LABELS[guest.type]} {vmid} has an incomplete snapshot named {name}, which must be deleted first"
    return unmet(why) if lock_holding_tasks(cluster, guest) else failed_permanently(why)


def is_unlocked(cluster: Cluster, *, node: str, vmid: int) -> Verdict:
    """Check that the guest is known to have no lock."""
    guest = marked_guest(cluster, node=node, vmid=vmid)
    if guest is None or guest.conf is None:
        return why_unread(cluster, node=node, vmid=vmid)
    lock = guest.conf.get("lock")
    return unmet(f"{TYPE_LABELS[guest.type]} {vmid} is locked ({lock})") if lock else MET


def snapshot_task_succeeded(cluster: Cluster, *, node: str, vmid: int, task: str, name: str, creates: bool) -> Verdict:
    """Check that the task that creates (with *creates*) or deletes the snapshot *name* has not failed.

    A failed task that left neither a lock of its own nor an incomplete snapshot counts as undone.
    """
    found = task_on(cluster, node=node, task=task)
    if found is None:
        # A successful task leaves no record, and neither does a task whose start was interrupted.
        as_before = lacks_snapshot if creates else has_snapshot
        if (
            is_not_running(cluster, node=node, task=task).met
            and as_before(cluster, node=node, vmid=vmid, name=name).met
        ):
            why = f"task {task} did not start on {node}"
            return Verdict(False, why, final=True, undone=True, transient=True, needs_second_poll=True)
        return MET
    if not found.failure:
        return unmet(found.last_line or "the task is queued")
    transient = is_transient_failure(found.failure)
    guest = marked_guest(cluster, node=node, vmid=vmid)
    if guest is not None and guest.conf is not None and not _snapstate(guest, name):
        return failed_permanently(found.failure, undone=True, transient=transient)
    lock = guest.conf.get("lock") if guest and guest.conf else None
    incomplete = _INCOMPLETE_MESSAGES.get(_snapstate(guest, name) or "") if guest else None
    left = f"the guest remains locked ({lock})" if lock else incomplete
    return failed_permanently(f"{found.failure}; {left}" if left else found.failure, transient=transient)


def is_transient_failure(failure: str) -> bool:
    """Return whether a task's error is transient, so that the task can be retried."""
    return _TRANSIENT_ERRORS.search(failure) is not None


def is_lock_timeout(failure: str) -> bool:
    """Return whether a task failed because it could not acquire a lock on its node or in /etc/pve."""
    return _LOCK_TIMEOUT.search(failure) is not None


def _snapstate(guest: MarkedGuest, name: str) -> str | None:
    """Return the ``snapstate`` of a snapshot: empty if it is complete, None if it does not exist."""
    snapshots = guest.conf.snapshots if guest.conf else ()
    return next((snapshot.snapstate or "" for snapshot in snapshots if snapshot.name == name), None)
