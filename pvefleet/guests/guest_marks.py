"""A guest as those see it who wait to do something to it: is it there, free, and does it have a snapshot by now?"""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass

from parsers.task_index import Task
from pvefleet.cluster import cluster_health
from pvefleet.cluster.cached_per_facts import cached_per_facts
from pvefleet.cluster.detached_tasks import idle, task_on
from pvefleet.cluster.verdict import MET, Verdict, failed_permanently, unmet
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.guest_marks import MarkedGuest
from pvefleet.guests.guest_inventory import CLONES, CONSOLES, OF_CLONES, held_by_backup

WORDS = {"qemu": "VM", "lxc": "CT"}
"""What Proxmox VE calls a guest of each type."""
_HALF = {"prepare": "the snapshot was only partially created", "delete": "the snapshot was only partially deleted"}
_PASSES = re.compile(
    r"is locked|can't lock file|got timeout|got lock request timeout|guest migration lock|dataset is busy"
    r"|no quorum|'/etc/pve/|Unable to load access control list"
)
"""What a task says that found its guest, a disk or the cluster's files in somebody else's hands, or /etc/pve shut."""


@dataclass(frozen=True, slots=True)
class _Index:
    guests: Mapping[tuple[str, int], MarkedGuest]
    syncing: frozenset[int]
    tasks: tuple[Task, ...]


@cached_per_facts
def _index(facts: ClusterFacts) -> _Index:
    said = [(node.name, node.marks) for node in facts.responding_nodes if node.marks]
    return _Index(
        {(name, guest.vmid): guest for name, marks in said for guest in marks.guests.value or ()},
        frozenset().union(*(marks.syncing.value or () for _, marks in said)),
        tuple(task for _, marks in said for task in marks.tasks.value or ()),
    )


def marked(facts: ClusterFacts, *, node: str, vmid: int) -> MarkedGuest | None:
    """Return a guest of a node; None where that node has no such guest, or was not read."""
    return _index(facts).guests.get((node, vmid))


def free(facts: ClusterFacts, *, node: str, vmid: int, but: tuple[str, ...] = ()) -> Verdict:
    """Can the guest be changed now: is it there, without a lock, not being replicated, and is /etc/pve writable?

    What passes by itself may be waited for: a lock that somebody works under, a run of replication. The locks in *but*
    are no obstacle where nothing works under them: whoever asks takes them off. *facts* hold GUEST_MARKS.
    """
    writable = cluster_health.pmxcfs_writable(facts, node=node)
    if not writable.met:
        return writable
    guest = marked(facts, node=node, vmid=vmid)
    if guest is None:
        seen = any(
            one.marks and one.marks.guests.value is not None for one in facts.responding_nodes if one.name == node
        )
        if not seen:
            return unmet(f"the guests on {node} could not be read")
        return failed_permanently(f"guest {vmid} is no longer on {node}")
    name = f"{WORDS[guest.type]} {vmid}"
    if guest.conf is None:
        return failed_permanently(f"the configuration of {name} could not be parsed: {guest.problem}")
    lock = guest.conf.get("lock")
    if lock and workers(facts, guest):
        return unmet(f"{name} is locked ({lock})")
    if lock and lock not in but:
        return failed_permanently(f"{name} is locked ({lock}), but no task is running for it")
    return unmet(f"{name} is being replicated") if vmid in _index(facts).syncing else MET


def workers(facts: ClusterFacts, guest: MarkedGuest) -> tuple[Task, ...]:
    """Return the tasks that a guest's lock can be of: a backup of many guests, a clone that has its origin's number."""
    lock = guest.conf.get("lock") if guest.conf else None
    backed_up = guest.conf is not None and held_by_backup(guest.conf)
    return tuple(
        task
        for task in _index(facts).tasks
        if (task.upid.id == str(guest.vmid) and task.upid.type not in CONSOLES)
        or (backed_up and task.upid.type == "vzdump" and not task.upid.id.isdigit())
        or (lock in OF_CLONES and task.upid.type in CLONES)
    )


def has_snapshot(facts: ClusterFacts, *, node: str, vmid: int, name: str) -> Verdict:
    """Does the guest have that snapshot, and is it whole? A lock says nothing of that: what comes later locks too."""
    guest = marked(facts, node=node, vmid=vmid)
    if guest is None or guest.conf is None:
        return unmet(f"the configuration of guest {vmid} could not be read on {node}")
    state = _snapstate(guest, name)
    if state is None:
        return unmet(f"{WORDS[guest.type]} {vmid} has no snapshot {name}")
    if state:
        return unmet(f"snapshot {name} of {WORDS[guest.type]} {vmid} is incomplete")
    return MET


def lacks_snapshot(facts: ClusterFacts, *, node: str, vmid: int, name: str) -> Verdict:
    """Is it seen that the guest has no such snapshot any more?"""
    guest = marked(facts, node=node, vmid=vmid)
    if guest is None or guest.conf is None:
        return unmet(f"the configuration of guest {vmid} could not be read on {node}")
    there = _snapstate(guest, name) is not None
    return unmet(f"{WORDS[guest.type]} {vmid} still has snapshot {name}") if there else MET


def unlocked(facts: ClusterFacts, *, node: str, vmid: int) -> Verdict:
    """Is it seen that the guest has no lock?"""
    guest = marked(facts, node=node, vmid=vmid)
    if guest is None or guest.conf is None:
        return unmet(f"the configuration of guest {vmid} could not be read on {node}")
    lock = guest.conf.get("lock")
    return unmet(f"{WORDS[guest.type]} {vmid} is locked ({lock})") if lock else MET


def went_well(facts: ClusterFacts, *, node: str, vmid: int, task: str, name: str, takes: bool) -> Verdict:
    """Has the task that was to take (*takes*) or delete the guest's snapshot *name* not failed?

    One that failed and left neither a lock of its own nor a snapshot that is not whole has come to nothing. *facts*
    hold GUEST_MARKS and TASKS.
    """
    found = task_on(facts, node=node, task=task)
    if found is None:
        # One that has ended well is gone; so is one whose start was cut off.
        as_before = lacks_snapshot if takes else has_snapshot
        if idle(facts, node=node, task=task).met and as_before(facts, node=node, vmid=vmid, name=name).met:
            why = f"task {task} did not start on {node}"
            return Verdict(False, why, final=True, undone=True, transient=True, needs_second_poll=True)
        return MET
    if not found.failure:
        return unmet(found.said or "the task is queued")
    again = passes(found.failure)
    guest = marked(facts, node=node, vmid=vmid)
    if guest is not None and guest.conf is not None and not _snapstate(guest, name):
        return failed_permanently(found.failure, undone=True, transient=again)
    lock = guest.conf.get("lock") if guest and guest.conf else None
    half = _HALF.get(_snapstate(guest, name) or "") if guest else None
    left = f"the guest remains locked ({lock})" if lock else half
    return failed_permanently(f"{found.failure}; {left}" if left else found.failure, transient=again)


def passes(failure: str) -> bool:
    """Is what a task failed at something that passes, so that it may be tried again?"""
    return _PASSES.search(failure) is not None


def _snapstate(guest: MarkedGuest, name: str) -> str | None:
    """Return what is being done to a snapshot; empty for a whole one, None where there is none of that name."""
    snapshots = guest.conf.snapshots if guest.conf else ()
    return next((one.snapstate or "" for one in snapshots if one.name == name), None)
