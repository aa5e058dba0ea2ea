"""Checks for the steps of a failover. The checks that other procedures share are in :mod:`pvefleet.guests.gates`."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import replace

from pvefleet.cluster.detached_tasks import task_on
from pvefleet.cluster.expected_votes import absent_proven
from pvefleet.cluster.ha_view import ha_view
from pvefleet.cluster.membership import membership
from pvefleet.cluster.verdict import MET, Verdict, unmet
from pvefleet.cluster.verdict import failed_permanently as given_up
from pvefleet.core.program import PROGRAM
from pvefleet.engine.procedure import REFUSED
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.failover.decision import Relocated
from pvefleet.guests.copies import written_to
from pvefleet.guests.gates import OWNERS_DISAGREE, Moved, numbers, owners, running, speaking, unlocked
from pvefleet.guests.replica_tail import Pool, pool_of

__all__ = ["speaking"]


def not_elsewhere(facts: ClusterFacts, *, lost: str, guests: Iterable[Moved]) -> Verdict:
    """Does nobody own any of these guests but the lost node, or the one that takes it already?

    Several nodes may have to move them: whoever was cut off in between goes on with the others.
    """
    known = owners(facts)
    if known is None:
        return OWNERS_DISAGREE
    gone = [guest.vmid for guest in guests if known.get(guest.vmid) not in (lost, guest.target)]
    return unmet(f"{lost} no longer owns {numbers(gone)}") if gone else MET


def down_or_back(facts: ClusterFacts, *, node: str) -> Verdict:
    """Is the node proven down, or a member again that agrees about the guests? Anything else may run them."""
    if any(one.name == node for one in speaking(facts)):
        return MET if owners(facts) is not None else OWNERS_DISAGREE
    return absent_proven(facts, names=(node,))


def untouched(facts: ClusterFacts, *, guests: Sequence[Relocated], lost: str) -> Verdict:
    """Has none of these guests run on the node that took it? Then what it had before is all there is of it.

    What was written is counted from the newest snapshot: behind one that was taken since, nobody sees it any more. What
    the *lost* node still has was never taken.
    """
    known = owners(facts)
    if known is None:
        return OWNERS_DISAGREE
    pools = {name: pool_of(facts, name) for name in {guest.target for guest in guests}}
    for guest in guests:
        if known.get(guest.vmid) == lost:
            continue
        if running(facts, guest):
            return unmet(f"guest {guest.vmid} is running on {guest.target}")
        pool = pools[guest.target]
        for name in guest.disks:
            if pool is None:
                return unmet(f"the ZFS pools of {guest.target} could not be read")
            if not _is_newest(pool, name, guest.snapshot) or pool.datasets[name].written:
                cause = f"guest {guest.vmid} may have run on {guest.target}, because {name} has changed"
                return unmet(f"{cause}; fail back instead: {PROGRAM} guest.failback --to {lost}")
    return MET


def _is_newest(pool: Pool, dataset: str, snapshot: str) -> bool:
    """Does nothing on the dataset come after that snapshot but what was written to it?"""
    last = next(iter(reversed(pool.snapshots.get(dataset, ()))), None)
    return last is not None and last.name == snapshot


def gone_or_failed(facts: ClusterFacts, *, guests: Sequence[Relocated], lost: str, key: str) -> Verdict:
    """Has each of these guests left the node, or is it known why it cannot? Then nobody waits for it."""
    known = owners(facts)
    if known is None:
        return OWNERS_DISAGREE
    left = [one.vmid for one in guests if known.get(one.vmid) == lost and not _kept(facts, one, key)]
    return unmet(f"{lost} still owns {numbers(left)}") if left else MET


def _kept(facts: ClusterFacts, guest: Moved, key: str) -> str:
    """Return why the guest was not taken from its node; empty where nothing is known to have failed."""
    return _failure(facts, task_name("take", guest, key)) or _failure(facts, task_name("back", guest, key))


def _failure(facts: ClusterFacts, name: str) -> str:
    """Return why an attempt has failed, wherever it was made; empty while it goes on, and where it has not."""
    tasks = (task_on(facts, node=node.name, task=name) for node in facts.responding_nodes)
    return next((task.failure for task in tasks if task is not None and task.failure), "")


def task_name(what: str, guest: Moved, key: str) -> str:
    """Return the name under which a node knows what is done for a guest: ``back``, ``take``, ``unlock`` or ``start``.

    The *key* is the failover's: what has failed in another one says nothing of this.
    """
    return f"{what}-{guest.vmid}-{key}"


def tried(facts: ClusterFacts, *, guests: Sequence[Moved], key: str) -> Verdict:
    """Has each of these guests been started, or has that failed? Then nobody behind them has to wait any longer.

    One that was not to be started any more when its turn came still has to be, and so has one of which its node knows
    nothing: to wait for either is no use.
    """
    held: dict[str, list[int]] = {}
    missing: list[int] = []
    for guest in guests:
        node = next((one for one in facts.responding_nodes if one.name == guest.target), None)
        if not (node and node.detached and node.detached.value is not None):
            return unmet(f"the background tasks on {guest.target} could not be read")
        task = task_on(facts, node=guest.target, task=task_name("start", guest, key))
        if task is not None and task.runs:
            return unmet(f"guest {guest.vmid}: {task.said or 'start in progress'}")
        if task is None and not running(facts, guest):
            missing.append(guest.vmid)
        if task is not None and task.exit == REFUSED:
            held.setdefault(task.said, []).append(guest.vmid)
    if missing:
        held["no start task was found"] = missing
    why = "; ".join(f"did not start {numbers(vmids)}: {said}" for said, vmids in held.items())
    return given_up(why) if why else MET


def all_through(facts: ClusterFacts, *, guests: Sequence[Relocated], lost: str, key: str) -> Verdict:
    """Is each of these guests where it was to go, and does it run if it was to? Where the others cannot, why not?"""
    known = owners(facts)
    if known is None:
        return OWNERS_DISAGREE
    waiting, failed, ended = [], [], False
    for guest in guests:
        if known.get(guest.vmid) == lost:
            why, what = _kept(facts, guest, key), f"was not moved from {lost}"
        elif guest.start:
            if running(facts, guest):
                continue
            why, what = _failure(facts, task_name("start", guest, key)), "failed to start"
            task = task_on(facts, node=guest.target, task=task_name("start", guest, key))
            if not why and task is not None and not task.runs:
                why, what, ended = "check its console for the cause", "started and then stopped", True
        else:
            why, what = _failure(facts, task_name("unlock", guest, key)), "is still locked"
            if not why:
                continue
        if why:
            failed.append(f"guest {guest.vmid} {what}: {why}")
        else:
            waiting.append(guest.vmid)
    if waiting:
        return unmet(f"not running yet: {numbers(waiting)}")
    return replace(given_up("; ".join(failed)), needs_second_poll=ended) if failed else MET


def machines_work(facts: ClusterFacts, *, guests: Sequence[Moved]) -> Verdict:
    """Does QEMU itself call these machines running? One whose disk fails is stopped while its process lives on."""
    seen = {node.name: node.machine_states.value for node in facts.responding_nodes if node.machine_states}
    for guest in guests:
        states = seen.get(guest.target)
        if states is None:
            return unmet(f"the QEMU status of the VMs on {guest.target} could not be read")
        if states.get(guest.vmid) != "running":
            state = states.get(guest.vmid, "not found")
            command = f"qm status {guest.vmid} --verbose 1"
            return unmet(f"the QEMU status of VM {guest.vmid} is {state}; check it on {guest.target}: {command}")
    return MET


def taken_back(facts: ClusterFacts, *, node: str, guests: Sequence[Relocated], lost: str, key: str) -> Verdict:
    """Are the disks of each guest back at its copy's moment? Or does it go on from there, or has that failed?"""
    known, pool = owners(facts), pool_of(facts, node)
    for guest in guests:
        if (known is not None and known.get(guest.vmid) != lost) or _failure(facts, task_name("back", guest, key)):
            continue
        if pool is None:
            return unmet(f"the ZFS pools of {node} could not be read")
        for name in guest.back:
            if not _is_newest(pool, name, guest.snapshot):
                return unmet(f"ZFS volume {name} on {node} has not been rolled back to {guest.snapshot}")
            if written_to(pool.datasets[name]):
                return unmet(f"ZFS volume {name} on {node} was modified after its last snapshot")
    return MET


def unlocked_or_failed(facts: ClusterFacts, *, guest: Relocated, lost: str, key: str) -> Verdict:
    """Has the guest no lock on the node that took it, or is it known why it keeps that, or its old place?"""
    if (owners(facts) or {}).get(guest.vmid) == lost or _failure(facts, task_name("unlock", guest, key)):
        return MET
    return unlocked(facts, guest=guest)


def left_by_ha(facts: ClusterFacts, *, sids: Sequence[str], key: str) -> Verdict:
    """Does HA leave each of these guests alone, or is it known why it does not? That one stays, and keeps no other."""
    resources = ha_view(facts, membership(facts)).resources
    if resources is None:
        return unmet("the HA resources could not be read")
    held = [sid for sid in sids if sid in resources and resources[sid].state != "ignored"]
    held = [sid for sid in held if not _failure(facts, f"take-{sid.partition(':')[2]}-{key}")]
    return unmet(f"HA still manages {', '.join(held)}") if held else MET
