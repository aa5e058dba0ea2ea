"""Checks for the steps of a failover. The shared checks are in :mod:`pvefleet.features.guests.steps.gates`."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import replace

from pvefleet.core.program import PROGRAM
from pvefleet.engine.commands import REFUSED
from pvefleet.facts.guests.machine_states import RUNNING
from pvefleet.features.failover.decision import Relocated
from pvefleet.features.failover.logical_volumes import check_paths
from pvefleet.features.guests.real_state import machine_state
from pvefleet.features.guests.steps.gates import (
    OWNERS_DISAGREE,
    TargetedGuest,
    format_vmids,
    is_running_on_target,
    is_unlocked_on_target,
    known_pool,
    unknown_owners,
)
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests.ownership import unanimous_owners
from pvefleet.model.quorum.expected_votes import are_confirmed_down
from pvefleet.model.replicas.target_only import Pool
from pvefleet.model.runs.detached_tasks import task_on
from pvefleet.model.verdict import MET, Verdict, unmet
from pvefleet.model.verdict import failed_permanently as given_up


def owned_by_source_or_target(cluster: Cluster, *, lost: str, guests: Iterable[TargetedGuest]) -> Verdict:
    """Check that each guest is owned either by the failed node or already by its target.

    Several nodes may have to run the moves, so an interrupted step continues with the remaining guests.
    """
    if (known := unanimous_owners(cluster).or_none) is None:
        return unknown_owners(cluster)
    elsewhere = [guest.vmid for guest in guests if known.get(guest.vmid) not in (lost, guest.target)]
    return unmet(f"{lost} no longer owns {format_vmids(elsewhere)}") if elsewhere else MET


def is_down_or_rejoined(cluster: Cluster, *, node: str) -> Verdict:
    """Check that *node* is confirmed down, or has rejoined and agrees on the owners. Otherwise it may run guests."""
    if cluster.is_quorate_member(node):
        return MET if unanimous_owners(cluster).is_read else OWNERS_DISAGREE
    return are_confirmed_down(cluster, names=(node,))


def never_ran_on_target(cluster: Cluster, *, guests: Sequence[Relocated], lost: str) -> Verdict:
    """Check that none of these guests has run on its target node, so that its old disks still hold all its data.

    ZFS counts written bytes from the newest snapshot, so a later snapshot would hide writes and also fails the check.
    Guests that the node *lost* still owns were never moved and are skipped.
    """
    if (known := unanimous_owners(cluster).or_none) is None:
        return unknown_owners(cluster)
    for guest in guests:
        if known.get(guest.vmid) == lost:
            continue
        if is_running_on_target(cluster, guest):
            return unmet(f"guest {guest.vmid} is running on {guest.target}")
        if guest.kept_volumes or guest.duplicates:
            return unmet(f"guest {guest.vmid} may have run on {guest.target}; only ZFS shows that a disk has changed")
        for name in guest.disks:
            pool = known_pool(cluster, guest.target)
            if not _is_newest(pool, name, guest.snapshot) or pool.datasets[name].written:
                cause = f"guest {guest.vmid} may have run on {guest.target}, because {name} has changed"
                return unmet(f"{cause}; fail back instead: {PROGRAM} guest.failback --to {lost}")
    return MET


def _is_newest(pool: Pool, dataset: str, snapshot: str) -> bool:
    """Return whether *snapshot* is the dataset's newest snapshot."""
    last = next(iter(reversed(pool.snapshots.get(dataset, ()))), None)
    return last is not None and last.name == snapshot


def moved_or_failed(cluster: Cluster, *, guests: Sequence[Relocated], lost: str, key: str) -> Verdict:
    """Check that each guest has left the failed node, or that its move is known to have failed."""
    if (known := unanimous_owners(cluster).or_none) is None:
        return unknown_owners(cluster)
    left = [guest.vmid for guest in guests if known.get(guest.vmid) == lost and not _move_failure(cluster, guest, key)]
    return unmet(f"{lost} still owns {format_vmids(left)}") if left else MET


def _move_failure(cluster: Cluster, guest: TargetedGuest, key: str) -> str:
    """Return why the guest was not moved from its node, or an empty string if no failure is known."""
    return _failure(cluster, task_name("take", guest, key)) or _failure(cluster, task_name("back", guest, key))


def _failure(cluster: Cluster, name: str) -> str:
    """Return the error of the task *name* on any node; empty if it is still running or has not failed."""
    tasks = (task_on(cluster, node=node.name, task=name) for node in cluster.responding_nodes)
    return next((task.failure for task in tasks if task is not None and task.failure), "")


def task_name(action: str, guest: TargetedGuest, key: str) -> str:
    """Return the name of a guest's task. *action* is ``back``, ``take``, ``unlock`` or ``start``.

    *key* identifies the failover, so that the failures of another failover are ignored.
    """
    return f"{action}-{guest.vmid}-{key}"


def starts_have_ended(cluster: Cluster, *, guests: Sequence[TargetedGuest], key: str) -> Verdict:
    """Check that each guest's start has ended, successfully or not, so that later guests can start.

    A start that was cancelled in the queue, or of which the node has no record, must be issued again. Waiting does not
    help in either case, so the check fails permanently.
    """
    held: dict[str, list[int]] = {}
    missing: list[int] = []
    for guest in guests:
        if not cluster.node(guest.target).detached_tasks.is_read:
            return unmet(f"the background tasks on {guest.target} could not be read")
        task = task_on(cluster, node=guest.target, task=task_name("start", guest, key))
        if task is not None and task.running:
            return unmet(f"guest {guest.vmid}: {task.last_line or 'start in progress'}")
        if task is None and not is_running_on_target(cluster, guest):
            missing.append(guest.vmid)
        if task is not None and task.exit == REFUSED:
            held.setdefault(task.last_line, []).append(guest.vmid)
    if missing:
        held["no start task was found"] = missing
    why = "; ".join(f"did not start {format_vmids(vmids)}: {reason}" for reason, vmids in held.items())
    return given_up(why) if why else MET


def all_failed_over(cluster: Cluster, *, guests: Sequence[Relocated], lost: str, key: str) -> Verdict:
    """Check that each guest is on its target and is running if it should be. Report why for guests that failed."""
    if (known := unanimous_owners(cluster).or_none) is None:
        return unknown_owners(cluster)
    waiting, failed, ended = [], [], False
    for guest in guests:
        if known.get(guest.vmid) == lost:
            why, what = _move_failure(cluster, guest, key), f"was not moved from {lost}"
        elif guest.start and (owner := known.get(guest.vmid)) != guest.target:
            why, what = f"it has been moved to {owner}" if owner else "it has been deleted", f"is not on {guest.target}"
        elif guest.start:
            if is_running_on_target(cluster, guest):
                continue
            why, what = _failure(cluster, task_name("start", guest, key)), "failed to start"
            task = task_on(cluster, node=guest.target, task=task_name("start", guest, key))
            if not why and task is not None and not task.running:
                why, what, ended = "check its console for the cause", "started and then stopped", True
        else:
            why, what = _failure(cluster, task_name("unlock", guest, key)), "is still locked"
            if not why:
                continue
        if why:
            failed.append(f"guest {guest.vmid} {what}: {why}")
        else:
            waiting.append(guest.vmid)
    if waiting:
        return unmet(f"not running yet: {format_vmids(waiting)}")
    return replace(given_up("; ".join(failed)), needs_second_poll=ended) if failed else MET


def vms_running_in_qemu(cluster: Cluster, *, guests: Sequence[TargetedGuest]) -> Verdict:
    """Check that QEMU reports these VMs as running. A VM with a failed disk is paused while its process lives on."""
    for guest in guests:
        machine = machine_state(cluster, guest.target, guest.vmid)
        if machine is None:
            return unmet(f"the QEMU status of VM {guest.vmid} on {guest.target} could not be read")
        if machine.status != RUNNING:
            state = machine.status
            command = f"qm status {guest.vmid} --verbose 1"
            return unmet(f"the QEMU status of VM {guest.vmid} is {state}; check it on {guest.target}: {command}")
    return MET


def rollback_record(guest: Relocated, key: str) -> str:
    """Return the name of the record that a successful rollback leaves.

    ``written`` cannot prove a rollback. It stays above 0 for a zvol whose snapshot was taken on the same node, and for
    a mounted, encrypted file system.
    """
    return task_name("rolled", guest, key or str(guest.moment))


def disks_rolled_back(cluster: Cluster, *, node: str, guests: Sequence[Relocated], lost: str, key: str) -> Verdict:
    """Check that each guest's disks are rolled back, or that the guest has moved or its rollback has failed."""
    known = unanimous_owners(cluster).or_none
    for guest in guests:
        if (known is not None and known.get(guest.vmid) != lost) or _failure(cluster, task_name("back", guest, key)):
            continue
        saved = [(storage, guest.saved_as(path)) for storage, path, _ in guest.kept_volumes]
        if not (verdict := check_paths(cluster, node, present=saved)).met:
            return verdict
        for name in (name for name in guest.prepared_disks if name in guest.disks):
            pool, record = known_pool(cluster, node), task_on(cluster, node=node, task=rollback_record(guest, key))
            if not _is_newest(pool, name, guest.snapshot):
                return unmet(f"ZFS volume {name} on {node} does not end with snapshot {guest.snapshot}")
            if pool.datasets[name].written and (record is None or record.exit != 0):
                return unmet(f"ZFS volume {name} on {node} was modified after its last snapshot")
    return MET


def replicas_match_plan(cluster: Cluster, *, guests: Sequence[Relocated], lost: str, key: str, since: int) -> Verdict:
    """Check that all disks of each guest that has yet to start end with the planned snapshot.

    After the plan was made, an import may have completed a snapshot, or its error handler may have removed one. A guest
    that has moved may have snapshots of its own, which are those from after the Unix time *since*.
    """
    if (known := unanimous_owners(cluster).or_none) is None:
        return unknown_owners(cluster)
    for guest in guests:
        owner = known.get(guest.vmid)
        if not guest.disks or owner not in (lost, guest.target) or is_running_on_target(cluster, guest):
            continue
        if _failure(cluster, task_name("back", guest, key)):
            continue
        pool = known_pool(cluster, guest.target)
        changed = [name for name in guest.disks if not _is_newest(pool, name, guest.snapshot)]
        created = (snapshot.created for name in changed for snapshot in pool.snapshots.get(name, ()))
        if not changed or (owner != lost and max(created, default=0) > since):
            continue
        advice = (
            f"abort this run with {PROGRAM} run.clean, and repeat the command to get a new plan"
            if owner == lost
            else f"abort this run with {PROGRAM} run.clean, return all disks of the guest to their newest common "
            f"snapshot with zfs rollback -r, and start the guests with {PROGRAM} guest.start"
        )
        return given_up(
            f"the replica of guest {guest.vmid} on {guest.target} has changed since the plan was made: "
            f"{changed[0]} does not end with snapshot {guest.snapshot}; {advice}"
        )
    return MET


def unlocked_or_failed(cluster: Cluster, *, guest: Relocated, lost: str, key: str) -> Verdict:
    """Check that the guest is unlocked on its target, or that it was not moved or the unlock has failed."""
    if unanimous_owners(cluster).or_else({}).get(guest.vmid) == lost or _failure(
        cluster, task_name("unlock", guest, key)
    ):
        return MET
    return is_unlocked_on_target(cluster, guest=guest)


def ignored_by_ha_or_failed(cluster: Cluster, *, sids: Sequence[str], key: str) -> Verdict:
    """Check that HA ignores each resource, or that its release has failed. Such a guest stays and blocks no other."""
    resources = cluster.ha.resources.value
    held = [sid for sid in sids if sid in resources and resources[sid].state != "ignored"]
    held = [sid for sid in held if not _failure(cluster, f"take-{sid.partition(':')[2]}-{key}")]
    return unmet(f"HA still manages {', '.join(held)}") if held else MET
