"""The last copy of a guest's data: who has its disks, and what may be taken away without costing the guest the last.

Only what replication can copy counts, which is on ZFS. A guest's data is where its volumes were seen: what was not seen
is no proof that they are there.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass

from pvefleet.cluster.cached_per_facts import cached_per_facts
from pvefleet.cluster.verdict import MET, Verdict, unmet
from pvefleet.core.finding import Finding
from pvefleet.core.formatting import span
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.findings.jobs import LAST_COPY_WOULD_GO
from pvefleet.guests.copies import latest_common
from pvefleet.guests.lost_disks import disks_of, of_guest
from pvefleet.guests.replica_tail import Pool
from pvefleet.guests.replication_jobs import copies_to
from pvefleet.guests.replication_view import ReplicationView, has_no_zfs
from pvefleet.guests.snapshot_disks import REPLICATION, pools, view

MUCH_OLDER = 86400
"""A node whose disks are so many seconds behind a copy of them does not have the guest's data any more."""
_EMPTY = Pool({}, {})


def findings(facts: ClusterFacts, going: Iterable[tuple[int, str]], *, overwritten: bool = False) -> Iterator[Finding]:
    """Yield each guest that would lose the last of its data.

    Args:
        facts: with REPLICATION, GUEST_CONFIGS and ZFS.
        going: guests, each with a node that is to lose what it has of it; all of them go.
        overwritten: does a run of replication take it away? Nothing can be sent on top of what is not a copy.
    """
    nodes: dict[int, list[str]] = {}
    for vmid, node in going:
        nodes.setdefault(vmid, []).append(node)
    ground = _ground(facts)
    for vmid, losing in nodes.items():
        for node in losing:
            if found := ground.loss(vmid, node, losing, overwritten=overwritten):
                yield found
                break


def nothing_last(facts: ClusterFacts, *, going: Iterable[tuple[int, str]], overwritten: bool = False) -> Verdict:
    """Does every guest keep its data, if these nodes lose what they have of it? Takes what :func:`findings` does."""
    first = next(findings(facts, going, overwritten=overwritten), None)
    return MET if first is None else unmet(first.message)


def copies_of(view: ReplicationView, jobs: Collection[str]) -> tuple[tuple[int, str], ...]:
    """Return what goes with these jobs and their copies, and with the jobs that are being removed already."""
    going = (job for job in view.jobs if job.id in jobs or job.remove_job == "full")
    return tuple((job.guest, copies_to(view, job)) for job in going)


def copies_on(facts: ClusterFacts, nodes: Collection[str]) -> tuple[tuple[int, str], ...]:
    """Return every guest of other nodes, with each of these: what they have of it goes with them."""
    ground = _ground(facts)
    copied = {(job.guest, copies_to(ground.view, job)) for job in ground.view.jobs}
    guests = (vmid for vmid, (owner, _) in (ground.view.guests or {}).items() if owner not in nodes)
    return tuple((vmid, node) for vmid in guests for node in nodes if node in ground.pools or (vmid, node) in copied)


def copies_kept(facts: ClusterFacts, *, nodes: Collection[str]) -> Verdict:
    """Does every guest keep its data, if these nodes go with all that they have?"""
    return nothing_last(facts, going=copies_on(facts, nodes))


def copies_spare(facts: ClusterFacts, *, jobs: Collection[str]) -> Verdict:
    """Does every guest keep its data, if these jobs go with their copies?"""
    seen = view(facts)
    if seen.file is None:
        return unmet("replication.cfg could not be read")
    return nothing_last(facts, going=copies_of(seen, jobs))


def lacking_disks(facts: ClusterFacts, vmid: int) -> tuple[str, ...]:
    """Return the disks of a guest that its own node was seen not to have. *facts* hold the same."""
    ground = _ground(facts)
    pool = ground.pools.get(ground.view.node_of(vmid))
    disks = ground.disks(vmid) or frozenset()
    return () if pool is None else tuple(name for name in sorted(disks) if name not in pool.datasets)


@dataclass(frozen=True, slots=True)
class _Stake:
    """What a node would lose of a guest.

    Attributes:
        disks: the datasets of the guest's disks; None where its configuration, or the storages, were not read.
        mine: those that the node has; None where that was not seen.
        pool: the node's; None where it was not read.
    """

    vmid: int
    disks: frozenset[str] | None
    mine: frozenset[str] | None
    pool: Pool | None

    def is_copy(self, name: str) -> bool:
        """Has replication of this guest ever come to its end there? Else it is nobody's copy."""
        own = f"{REPLICATION}{self.vmid}-"
        return self.pool is not None and any(one.name.startswith(own) for one in self.pool.snapshots.get(name, ()))


@dataclass(frozen=True, slots=True)
class _Ground:
    """What is looked at for every guest: replication, and the pools of each node that was read."""

    view: ReplicationView
    pools: Mapping[str, Pool]

    def disks(self, vmid: int) -> frozenset[str] | None:
        """Return the guest's disks; None where its configuration, or the storages, were not read."""
        conf, storages = self.view.configs.get(vmid), self.view.storages
        return disks_of(vmid, conf, storages) if conf is not None and storages is not None else None

    def loss(self, vmid: int, node: str, going: Collection[str], *, overwritten: bool) -> Finding | None:
        """Return why *node* may not lose what it has of a guest, where all of *going* do; None where it may."""
        if self.view.guests is None:
            message = (
                f"cannot check whether {node} has the last copy of the data of guest {vmid}: the guest list could not "
                "be read"
            )
            return LAST_COPY_WOULD_GO.finding(str(vmid), message)
        owner = self.view.node_of(vmid)
        pool, disks = self.pools.get(node), self.disks(vmid)
        stake = _Stake(vmid, disks, _mine(vmid, disks, pool), pool)
        # A guest whose disks no job can copy has no copies anywhere.
        if owner in ("", node) or disks == frozenset() or stake.mine == frozenset():
            return None
        why = {}
        for other in dict.fromkeys((owner, *sorted((self.view.nodes or frozenset()) | self.pools.keys()))):
            if other in going:
                continue
            theirs = self.pools.get(other)
            if theirs is None:
                lacks = "could not be read"
            elif other == owner:
                lacks = self._lacks_own(stake, theirs, overwritten)
            else:
                lacks = _lacks_copy(stake, theirs)
            if not lacks:
                return None
            why[other] = lacks
        evidence = [f"{name} {lacks}" for name, lacks in why.items()]
        if silent := [name for name in (node, *why) if name not in self.pools]:
            message = (
                f"{node} may have the last copy of the data of guest {vmid}: {', '.join(silent)} could not be read"
            )
        else:
            cause = why.get(owner, "would lose its copy as well")
            message = f"{node} has the last copy of the data of guest {vmid}: {owner} {cause}"
        return LAST_COPY_WOULD_GO.finding(str(vmid), message, evidence)

    def _lacks_own(self, stake: _Stake, theirs: Pool, overwritten: bool) -> str:
        """Return why the guest's own node does not have what would be lost; empty where it has."""
        needed = stake.disks if stake.mine is None else stake.mine
        if needed is None:
            return "did not report the guest's disks"
        if missing := [name for name in sorted(needed) if name not in theirs.datasets]:
            return f"does not have volume {', '.join(missing)}"
        if stake.pool is None:
            return self._may_lag(theirs, needed, overwritten)
        conf = self.view.configs.get(stake.vmid)
        parent = conf.get("parent") if conf else None
        for name in filter(stake.is_copy, sorted(needed)):
            ours = stake.pool.snapshots[name]
            if {one.guid for one in theirs.snapshots.get(name, ())}.isdisjoint(one.guid for one in ours):
                if overwritten:
                    continue
                return f"has a different volume named {name}, with no snapshot in common"
            newest = max(theirs.snapshots[name], key=lambda one: one.txg)
            behind = max(one.created for one in ours) - newest.created
            # One that was taken back to a snapshot is meant to be as old as that.
            if behind > MUCH_OLDER and newest.name != parent:
                return f"has a version of {name} that is {span(behind)} older"
        return ""

    def _may_lag(self, theirs: Pool, disks: frozenset[str], overwritten: bool) -> str:
        """Return why disks may be behind what nobody has seen; empty where they cannot be by much.

        Nothing can be sent on top of anything from disks that have no snapshot.
        """
        if not overwritten:
            return "may have different or older disks"
        newest = [max((one.created for one in theirs.snapshots.get(name, ())), default=None) for name in disks]
        ages = [self.view.clock - one for one in newest if one is not None]
        return f"has disks whose last snapshot is {span(max(ages))} old" if max(ages, default=0) > MUCH_OLDER else ""


@cached_per_facts
def _ground(facts: ClusterFacts) -> _Ground:
    without = {
        node.name: _EMPTY for node in facts.responding_nodes if node.zfs is not None and has_no_zfs(node.zfs.datasets)
    }
    return _Ground(view(facts), {**without, **pools(facts)})


def _lacks_copy(stake: _Stake, theirs: Pool) -> str:
    """Return why another node has no copy that could stand in for what would be lost; empty where it has."""
    disks = (stake.disks or frozenset()) | (stake.mine or frozenset())
    if not disks <= theirs.datasets.keys():
        return "has an incomplete replica" if disks & theirs.datasets.keys() else "has no replica"
    moment = _moment(theirs, disks)
    if moment is None:
        return "has a replica whose disks have no replication snapshot in common"
    if stake.pool is None:
        return "has a replica that may be older"
    for name in filter(stake.is_copy, stake.mine or ()):
        known = {one.guid for one in theirs.snapshots.get(name, ())}
        if known.isdisjoint(one.guid for one in stake.pool.snapshots[name]):
            return f"has a different volume named {name}"
    behind = (_moment(stake.pool, stake.mine or ()) or 0) - moment
    return f"has a replica that is {span(behind)} older" if behind > 0 else ""


def _moment(pool: Pool, names: Collection[str]) -> int | None:
    """Return the latest moment that these disks have in common in a pool."""
    latest = latest_common([{one.name for one in pool.snapshots.get(name, ())} for name in names])
    return latest[0] if latest else None


def _mine(vmid: int, disks: frozenset[str] | None, pool: Pool | None) -> frozenset[str] | None:
    """Return which of the guest's disks a node has; None where that was not seen. Without a list, names tell."""
    if pool is None:
        return None
    return disks & pool.datasets.keys() if disks is not None else frozenset(of_guest(pool.datasets, vmid))
