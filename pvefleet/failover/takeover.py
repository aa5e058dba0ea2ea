"""Guests that change nodes by hand, as a procedure's steps see them: who owns them, who runs them, who could.

``/etc/pve`` of a node that has just come back is writable some seconds before it has the cluster's content, so nothing
is believed of a guest's place that not every node with quorum says.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import replace
from typing import Protocol

from pvefleet.cluster.cached_per_facts import cached_per_facts
from pvefleet.cluster.detached_tasks import task_on
from pvefleet.cluster.expected_votes import absent_proven
from pvefleet.cluster.ha_view import ha_view
from pvefleet.cluster.membership import membership
from pvefleet.cluster.verdict import MET, Verdict, unmet
from pvefleet.cluster.verdict import failed_permanently as given_up
from pvefleet.core.formatting import listed
from pvefleet.core.program import PROGRAM
from pvefleet.engine.procedure import REFUSED
from pvefleet.facts.cluster_facts import ClusterFacts, GuestProcesses, NodeFacts
from pvefleet.failover.decision import Relocated
from pvefleet.guests.copies import written_to
from pvefleet.guests.guest_marks import marked
from pvefleet.guests.replica_tail import Pool, pool_of


class Moved(Protocol):
    """A guest and the node that takes it."""

    @property
    def vmid(self) -> int:
        """Its number."""

    @property
    def type(self) -> str:
        """``qemu`` or ``lxc``."""

    @property
    def target(self) -> str:
        """The node's name in hosts.toml."""


def speaking(facts: ClusterFacts) -> tuple[NodeFacts, ...]:
    """Return the nodes whose word counts: those that see each other and have quorum."""
    main = membership(facts).main
    return tuple(node for node in facts.responding_nodes if main and main.quorate and node.name in main.viewers)


def takers(facts: ClusterFacts) -> tuple[str, ...]:
    """Return the nodes that take guests: those with quorum that HA would use, whosever the guests are."""
    ha = ha_view(facts, membership(facts))
    usable = set(ha.available or ()) - set(ha.manager.maintenance_requested if ha.manager else ())
    return tuple(
        one.name for one in speaking(facts) if one.name in usable and ha.node_states.get(one.name) != "maintenance"
    )


def unheard(facts: ClusterFacts) -> tuple[str, ...]:
    """Return the members that those with quorum see and that did not answer: they may run a guest, or have its copy."""
    members = membership(facts)
    heard = {node.name for node in facts.responding_nodes}
    names = [members.name_of(one) for one in sorted(members.main.members)] if members.main else []
    return tuple(name for name in names if name not in heard)


def all_heard(facts: ClusterFacts, *, but: Collection[str]) -> Verdict:
    """Has every member answered, other than those that nobody waits for?"""
    silent = [name for name in unheard(facts) if name not in but]
    return unmet(f"cluster member {', '.join(silent)} is unreachable") if silent else MET


@cached_per_facts
def owners(facts: ClusterFacts) -> Mapping[int, str] | None:
    """Return who owns each guest, by the names in hosts.toml; None where nobody says so, or not all say the same."""
    lists = [node.guests_owned.value for node in speaking(facts)]
    # Each node counts the changes of a configuration for itself: its number says nothing to the others.
    said = [{guest.vmid: (guest.node, guest.type) for guest in one.guests} for one in lists if one is not None]
    if not said or len(said) < len(lists) or any(one != said[0] for one in said[1:]):
        return None
    aliases = {node.pve_name: node.name for node in facts.nodes}
    return {vmid: aliases.get(node, node) for vmid, (node, _) in said[0].items()}


_APART = unmet("the quorate nodes do not all report the same guest ownership")


def still_on(facts: ClusterFacts, *, node: str, vmids: Sequence[int]) -> Verdict:
    """Does the node still own every one of these guests?"""
    known = owners(facts)
    if known is None:
        return _APART
    gone = [vmid for vmid in vmids if known.get(vmid) != node]
    return unmet(f"{node} no longer owns {numbers(gone)}") if gone else MET


def not_elsewhere(facts: ClusterFacts, *, lost: str, guests: Iterable[Moved]) -> Verdict:
    """Does nobody own any of these guests but the lost node, or the one that takes it already?

    Several nodes may have to move them: whoever was cut off in between goes on with the others.
    """
    known = owners(facts)
    if known is None:
        return _APART
    gone = [guest.vmid for guest in guests if known.get(guest.vmid) not in (lost, guest.target)]
    return unmet(f"{lost} no longer owns {numbers(gone)}") if gone else MET


def taken(facts: ClusterFacts, *, node: str, vmids: Sequence[int]) -> Verdict:
    """Does the node own none of these guests any more, whoever has them now?"""
    known = owners(facts)
    if known is None:
        return _APART
    left = [vmid for vmid in vmids if known.get(vmid) == node]
    return unmet(f"{node} still owns {numbers(left)}") if left else MET


def down_or_back(facts: ClusterFacts, *, node: str) -> Verdict:
    """Is the node proven down, or a member again that agrees about the guests? Anything else may run them."""
    if any(one.name == node for one in speaking(facts)):
        return MET if owners(facts) is not None else _APART
    return absent_proven(facts, names=(node,))


def runs_nowhere_else(facts: ClusterFacts, *, guests: Iterable[Moved], but: str = "") -> Verdict:
    """Does no node that was read run any of these guests but the one that takes it?

    The node *but* runs by right what it still owns: no other one starts that.
    """
    known = (owners(facts) or {}) if but else {}
    for guest in guests:
        if but and known.get(guest.vmid) == but:
            continue
        for node in facts.responding_nodes:
            running = node.guest_processes.value if node.guest_processes else None
            if running is None:
                return unmet(f"the running guests on {node.name} could not be read")
            if node.name != guest.target and guest.vmid in running.of(guest.type):
                return unmet(f"guest {guest.vmid} is running on {node.name}")
    return MET


def untouched(facts: ClusterFacts, *, guests: Sequence[Relocated], lost: str) -> Verdict:
    """Has none of these guests run on the node that took it? Then what it had before is all there is of it.

    What was written is counted from the newest snapshot: behind one that was taken since, nobody sees it any more. What
    the *lost* node still has was never taken.
    """
    known = owners(facts)
    if known is None:
        return _APART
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
        return _APART
    left = [one.vmid for one in guests if known.get(one.vmid) == lost and not _kept(facts, one, key)]
    return unmet(f"{lost} still owns {numbers(left)}") if left else MET


def _kept(facts: ClusterFacts, guest: Moved, key: str) -> str:
    """Return why the guest was not taken from its node; empty where nothing is known to have failed."""
    return _failure(facts, task_name("take", guest, key)) or _failure(facts, task_name("back", guest, key))


def _failure(facts: ClusterFacts, name: str) -> str:
    """Return why an attempt has failed, wherever it was made; empty while it goes on, and where it has not."""
    tasks = (task_on(facts, node=node.name, task=name) for node in facts.responding_nodes)
    return next((task.failure for task in tasks if task is not None and task.failure), "")


def running(facts: ClusterFacts, guest: Moved) -> bool:
    """Does the node that took the guest run it?"""
    found = _processes(facts, guest.target)
    return found is not None and guest.vmid in found.of(guest.type)


def _processes(facts: ClusterFacts, node: str) -> GuestProcesses | None:
    return next(
        (one.guest_processes.value for one in facts.responding_nodes if one.name == node and one.guest_processes), None
    )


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
        return _APART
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


def has_quorum(facts: ClusterFacts, *, node: str) -> Verdict:
    """Was the node read, and is it a member with quorum?"""
    if not any(one.name == node for one in facts.responding_nodes):
        return unmet(f"{node} could not be read")
    return MET if any(one.name == node for one in speaking(facts)) else unmet(f"{node} is not a quorate cluster member")


def speaks(facts: ClusterFacts, *, node: str) -> Verdict:
    """Is the node a member with quorum, that says the same of the guests as the others?"""
    member = has_quorum(facts, node=node)
    return _APART if member.met and owners(facts) is None else member


def does_not_run(facts: ClusterFacts, *, node: str, vmid: int) -> Verdict:
    """Is it known that the guest does not run on that node?"""
    found = _processes(facts, node)
    if found is None:
        return unmet(f"the running guests on {node} could not be read")
    return unmet(f"guest {vmid} is running on {node}") if vmid in found.vms | found.containers else MET


def arrived(facts: ClusterFacts, *, guest: Moved, runs: bool) -> Verdict:
    """Is the guest free where it has gone, and does it run if it did before?"""
    known = owners(facts)
    if known is None or known.get(guest.vmid) != guest.target:
        return unmet(f"guest {guest.vmid} is not on {guest.target} yet") if known else _APART
    free = unlocked(facts, guest=guest)
    if not free.met:
        return free
    return unmet(f"guest {guest.vmid} is not running yet") if runs and not running(facts, guest) else MET


def unlocked(facts: ClusterFacts, *, guest: Moved) -> Verdict:
    """Has the guest no lock on the node that took it?"""
    found = marked(facts, node=guest.target, vmid=guest.vmid)
    if found is None or found.conf is None:
        return unmet(f"the configuration of guest {guest.vmid} could not be read on {guest.target}")
    lock = found.conf.get("lock")
    return unmet(f"guest {guest.vmid} is locked ({lock})") if lock else MET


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


def numbers(vmids: Sequence[int]) -> str:
    """Return guests by their numbers: ``guest 101``, ``guests 101, 100``."""
    return f"{'guest' if len(vmids) == 1 else 'guests'} {listed(vmids)}"
