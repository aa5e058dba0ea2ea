"""Findings about what an interrupted task has left on a guest: a stale lock or an incomplete snapshot."""

from __future__ import annotations

from collections.abc import Iterator

from parsers.guest_conf import GuestSnapshot
from pvefleet.core.advice import Fix, NextStep, pvefleet_step, remark
from pvefleet.core.finding import Finding
from pvefleet.core.findings.guests import (
    LOCK_MAY_BE_IN_USE,
    SNAPSHOT_INCOMPLETE,
    SNAPSHOT_MAY_BE_INCOMPLETE,
    STALE_GUEST_LOCK,
)
from pvefleet.core.task_call import TaskCall
from pvefleet.features.guests.locks.kinds import HIBERNATED, UNFINISHED, needs_rollback, unlock_advice
from pvefleet.model.advice.advice_facts import with_advice_facts
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests.guest import Guest
from pvefleet.model.guests.owed import held_guests

_SNAPSHOT_LOCKS = frozenset({"snapshot", "snapshot-delete"})
_UNLOCK = "remove the lock (the command first checks that no task is using the guest)"
_MUST_ROLL_BACK = remark("Repeat the rollback before you start the guest, because its disks may be inconsistent")
_UNLOCK_AND_ROLL_BACK = (
    "remove the lock, then run the rollback command that is printed, with --start if the guest should run"
)


def lock_findings(cluster: Cluster, guest: Guest) -> Iterator[Finding]:
    """Yield findings for the guest's lock and incomplete snapshots, unless a task is working on the guest."""
    if guest.has_running_task.is_yes:
        return
    incomplete = [snapshot for snapshot in guest.conf.snapshots if snapshot.snapstate] if guest.conf else []
    # With an incomplete snapshot, the snapshot is the cause, and its finding mentions the lock.
    if guest.known_lock and guest.known_lock != HIBERNATED and not (guest.known_lock in _SNAPSHOT_LOCKS and incomplete):
        yield _lock_finding(with_advice_facts(cluster), guest)
    for snapshot in incomplete:
        yield _snapshot_finding(with_advice_facts(cluster), guest, snapshot)


def _lock_finding(cluster: Cluster, guest: Guest) -> Finding:
    if guest.has_running_task.is_unknown and not guest.owner_down:
        message = (
            f"guest {guest.vmid} is locked ({guest.known_lock}), and it is unknown whether the task is still running"
        )
        return LOCK_MAY_BE_IN_USE.finding(str(guest.vmid), message, node=guest.node)
    message = f"guest {guest.vmid} is locked ({guest.known_lock}), but {_why_stale(guest)}"
    advice = unlock_advice(cluster, guest)
    if not needs_rollback(guest):
        fix = advice.fix(_UNLOCK) + _then_start(cluster, guest)
    elif advice.condition or cluster.leases:
        fix = (_MUST_ROLL_BACK, *advice.fix(_UNLOCK_AND_ROLL_BACK))
    else:
        fix = (_MUST_ROLL_BACK, _repeat_rollback(cluster, guest))
    return STALE_GUEST_LOCK.finding(str(guest.vmid), message, fix=fix, node=guest.node)


def _repeat_rollback(cluster: Cluster, guest: Guest) -> NextStep:
    """Return the step that rolls back again. Removing only the lock would hide that the guest is not repaired."""
    snapshots = guest.conf.snapshots if guest.conf else ()
    if len(snapshots) > 1 and all(snapshot.snaptime is None for snapshot in snapshots):
        return pvefleet_step("List its snapshots", TaskCall("snapshot.list --guests", guest.vmid))
    name = max(snapshots, key=lambda snapshot: snapshot.snaptime or 0).name
    start = ["--start"] if _starts_at_boot(cluster, guest) else []
    command = TaskCall("snapshot.rollback", guest.vmid, name, *start)
    if len(snapshots) == 1:
        return pvefleet_step("The rollback also removes the lock", command)
    return pvefleet_step("", command, condition="To roll back to the newest snapshot, which also removes the lock")


def _snapshot_finding(cluster: Cluster, guest: Guest, snapshot: GuestSnapshot) -> Finding:
    subject = f"{guest.vmid}/{snapshot.name}"
    evidence = [f"snapstate: {snapshot.snapstate}", *([f"lock: {guest.known_lock}"] if guest.known_lock else [])]
    if guest.has_running_task.is_unknown and not guest.owner_down:
        message = f"snapshot {snapshot.name} of guest {guest.vmid} is incomplete; its task may still be running"
        return SNAPSHOT_MAY_BE_INCOMPLETE.finding(
            subject, message, evidence, guest=guest.vmid, snapshot=snapshot.name, node=guest.node
        )
    message = f"snapshot {snapshot.name} of guest {guest.vmid} is incomplete, and {_why_stale(guest)}"
    command = TaskCall("snapshot.delete {guest} {snapshot}")
    fix: Fix = (
        pvefleet_step("Delete the snapshot (the command first checks that no task is using the guest)", command),
    )
    if guest.known_lock:
        fix = (*unlock_advice(cluster, guest).fix(_UNLOCK), pvefleet_step("Then delete the snapshot", command))
    elif guest.owner_down:
        fix = (pvefleet_step("delete the snapshot", command, condition=f"When {guest.node} is back online"),)
    fix += _then_start(cluster, guest)
    return SNAPSHOT_INCOMPLETE.finding(subject, message, evidence, fix=fix, guest=guest.vmid, snapshot=snapshot.name)


def _why_stale(guest: Guest) -> str:
    return f"{guest.node} is down" if guest.owner_down else f"no task is running for it on {guest.node}"


def _starts_at_boot(cluster: Cluster, guest: Guest) -> bool:
    is_exempt = not guest.ha_managed.is_no or guest.vmid in held_guests(cluster).or_else(())
    return guest.starts_at_boot.is_yes and not is_exempt


def _then_start(cluster: Cluster, guest: Guest) -> Fix:
    """Return the end of the fix for a locked onboot guest that is stopped, unless its disks may be unusable."""
    node = cluster.node(guest.node)
    processes = node.guest_processes.or_none
    if not node.responded or (processes and guest.vmid in processes.running) or not _starts_at_boot(cluster, guest):
        return ()
    if guest.lock.or_none in ("", HIBERNATED, *UNFINISHED) or needs_rollback(guest):
        return ()
    condition = "Unless the onboot guest was stopped on purpose"
    if processes is None:
        condition = "It was not checked whether the onboot guest runs. If it is stopped, but not on purpose"
    return (pvefleet_step("start it afterwards", TaskCall("guest.start", guest.vmid), condition=condition),)
