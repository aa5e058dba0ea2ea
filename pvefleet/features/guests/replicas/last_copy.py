"""Protect the last copy of a guest's data: check which nodes have its disks before any of them are removed.

Only volumes that can be replicated, which are on ZFS, are considered. A node counts as having a volume only if the
volume was actually read there.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass

from pvefleet.core.advice import manual_step
from pvefleet.core.finding import Finding
from pvefleet.core.findings.jobs import LAST_COPY_WOULD_BE_DELETED
from pvefleet.core.formatting import span
from pvefleet.core.grouping import grouped
from pvefleet.features.guests.replicas.lost_disks import datasets_of_guest, disks_of
from pvefleet.features.guests.replicas.snapshot_disks import REPLICATION_PREFIX, pools_by_node
from pvefleet.model.cached_per_facts import cached_per_facts
from pvefleet.model.cluster import Cluster
from pvefleet.model.replicas.jobs import ReplicationView, effective_target, has_no_zfs
from pvefleet.model.replicas.target_only import Pool, unavailable_for_guest
from pvefleet.model.replicas.unavailable_pools import POOL_IS_LOST, UnavailablePool
from pvefleet.model.replicas.volumes import latest_common_snapshot
from pvefleet.model.verdict import MET, Verdict, unmet

MAX_LAG_SECONDS = 86400
"""Seconds. If a node's disks are this much older than a replica, the node no longer has the guest's current data."""
_IF_POOL_IS_LOST = manual_step(
    "create an empty one, or remove the guest's job with replication.delete --forget", condition=POOL_IS_LOST
)


def findings(cluster: Cluster, removed: Iterable[tuple[int, str]], *, overwritten: bool = False) -> Iterator[Finding]:
    """Yield a finding for each guest that would lose the last copy of its data.

    Args:
        removed: pairs of a VMID and a node that loses its volumes of that guest. All of them are removed together.
        overwritten: a replication run would destroy the data. A run cannot overwrite a volume that is not a replica.
    """
    nodes = grouped(removed)
    state = _replica_state(cluster)
    for vmid, losing in nodes.items():
        for node in losing:
            hidden = _pool_hiding_replica(cluster, vmid, node)
            if found := state.loss(vmid, node, losing, hidden, overwritten=overwritten):
                yield found
                break


def _pool_hiding_replica(cluster: Cluster, vmid: int, node: str) -> UnavailablePool | None:
    """Return the unavailable pool in which *node* may have a copy that the guest depends on.

    Many nodes never had the pool. Without a job to the node, it matters only if the owner lacks the guest's disks.
    """
    state = _replica_state(cluster)
    pool, disks = state.pools.get(node), state.disks(vmid)
    if pool is None or (disks is not None and not pool.unavailable(disks)):
        return None
    if (vmid, node) in state.targets:
        return pool.unavailable(disks) if disks else unavailable_for_guest(cluster, node, vmid)
    owner_pool = state.pools.get(state.view.node_of(vmid))
    is_lacking = owner_pool is not None and any(name not in owner_pool.datasets for name in disks or ())
    return unavailable_for_guest(cluster, node, vmid) if is_lacking else None


def no_last_copy_lost(cluster: Cluster, *, removed: Iterable[tuple[int, str]], overwritten: bool = False) -> Verdict:
    """Check that no guest loses the last copy of its data. The arguments are as for :func:`findings`."""
    first = next(findings(cluster, removed, overwritten=overwritten), None)
    return MET if first is None else unmet(first.message)


def replicas_of_jobs(view: ReplicationView, jobs: Collection[str]) -> tuple[tuple[int, str], ...]:
    """Return the replicas, as VMID and node, of these jobs and of the jobs that are already being removed."""
    going = (job for job in view.jobs if job.id in jobs or job.remove_job == "full")
    return tuple((job.guest, effective_target(view, job)) for job in going)


def replicas_on_nodes(cluster: Cluster, nodes: Collection[str]) -> tuple[tuple[int, str], ...]:
    """Return the replicas, as VMID and node, that *nodes* may hold for the guests of other nodes."""
    state = _replica_state(cluster)
    guests = (vmid for vmid, (owner, _) in state.view.guests.or_else({}).items() if owner not in nodes)
    return tuple(
        (vmid, node) for vmid in guests for node in nodes if node in state.pools or (vmid, node) in state.targets
    )


def data_survives_node_removal(cluster: Cluster, *, nodes: Collection[str]) -> Verdict:
    """Check that every guest keeps its data if *nodes* are removed with all their volumes."""
    return no_last_copy_lost(cluster, removed=replicas_on_nodes(cluster, nodes))


def data_survives_job_removal(cluster: Cluster, *, jobs: Collection[str]) -> Verdict:
    """Check that every guest keeps its data if *jobs* are removed with their replicas."""
    seen = cluster.replication
    if seen.file is None:
        return unmet("replication.cfg could not be read")
    return no_last_copy_lost(cluster, removed=replicas_of_jobs(seen, jobs))


def disks_missing_on_owner(cluster: Cluster, vmid: int) -> tuple[str, ...]:
    """Return the guest's disks that are known to be missing on its owner."""
    state = _replica_state(cluster)
    pool = state.pools.get(state.view.node_of(vmid))
    disks = state.disks(vmid) or frozenset()
    if pool is None:
        return ()
    return tuple(name for name in sorted(disks) if name not in pool.datasets and not pool.unavailable((name,)))


@dataclass(frozen=True, slots=True)
class _VolumesAtRisk:
    """The volumes of one guest that a node would lose.

    Attributes:
        disks: the datasets of the guest's disks; None if its configuration or storage.cfg was not read.
        present: the datasets among them that the node has; None if that is unknown.
        pool: the node's pools; None if they were not read.
    """

    vmid: int
    disks: frozenset[str] | None
    present: frozenset[str] | None
    pool: Pool | None

    def is_replica(self, name: str) -> bool:
        """Return whether the dataset has a replication snapshot of this guest. Otherwise it is not a replica."""
        own = f"{REPLICATION_PREFIX}{self.vmid}-"
        return self.pool is not None and any(
            snapshot.name.startswith(own) for snapshot in self.pool.snapshots.get(name, ())
        )


@dataclass(frozen=True, slots=True)
class _ReplicaState:
    """The data that is shared by the checks of all guests: replication, and the pools of each node that was read."""

    view: ReplicationView
    pools: Mapping[str, Pool]
    targets: frozenset[tuple[int, str]]
    """The guest and target of each replication job."""

    def disks(self, vmid: int) -> frozenset[str] | None:
        """Return the guest's disks, or None if its configuration or storage.cfg was not read."""
        conf, storages = self.view.configs.get(vmid), self.view.storages.or_none
        return disks_of(vmid, conf, storages) if conf is not None and storages is not None else None

    def loss(
        self, vmid: int, node: str, losing_nodes: Collection[str], hidden: UnavailablePool | None, *, overwritten: bool
    ) -> Finding | None:
        """Return why *node* must keep its volumes of a guest if all nodes in *losing_nodes* lose theirs, or None."""
        if not self.view.guests.is_read:
            message = (
                f"cannot check whether {node} has the last copy of the data of guest {vmid}: the guest list could not "
                "be read"
            )
            return LAST_COPY_WOULD_BE_DELETED.finding(str(vmid), message)
        owner = self.view.node_of(vmid)
        pool, disks = None if hidden else self.pools.get(node), self.disks(vmid)
        stake = _VolumesAtRisk(vmid, disks, _present_disks(vmid, disks, pool), pool)
        # A guest without replicable disks has no replicas.
        if owner in ("", node) or disks == frozenset() or stake.present == frozenset():
            return None
        why = {}
        for other in dict.fromkeys((owner, *sorted((self.view.nodes or frozenset()) | self.pools.keys()))):
            if other in losing_nodes:
                continue
            other_pool = self.pools.get(other)
            if other_pool is None:
                lacks = "could not be read"
            elif unavailable := other_pool.unavailable(stake.present or disks or ()):
                lacks = f"cannot be checked, because {unavailable.why}"
                hidden = hidden or (unavailable if other == owner else None)
            elif other == owner:
                lacks = self._lacks_own(stake, other_pool, overwritten)
            else:
                lacks = _lacks_copy(stake, other_pool)
            if not lacks:
                return None
            why[other] = lacks
        evidence = [f"{name} {lacks}" for name, lacks in why.items()]
        if hidden:
            message = f"{node} may have the last copy of the data of guest {vmid}: {hidden.why}"
            return LAST_COPY_WOULD_BE_DELETED.finding(str(vmid), message, evidence, fix=(_IF_POOL_IS_LOST, *hidden.fix))
        if unread := [name for name in (node, *why) if name not in self.pools]:
            message = (
                f"{node} may have the last copy of the data of guest {vmid}: {', '.join(unread)} could not be read"
            )
        else:
            cause = why.get(owner, "would lose its copy as well")
            message = f"{node} has the last copy of the data of guest {vmid}: {owner} {cause}"
        return LAST_COPY_WOULD_BE_DELETED.finding(str(vmid), message, evidence)

    def _lacks_own(self, stake: _VolumesAtRisk, owner_pool: Pool, overwritten: bool) -> str:
        """Return why the guest's owner does not have the data that would be lost, or an empty string if it has."""
        needed = stake.disks if stake.present is None else stake.present
        if needed is None:
            return "did not report the guest's disks"
        if missing := [name for name in sorted(needed) if name not in owner_pool.datasets]:
            return f"does not have volume {', '.join(missing)}"
        if stake.pool is None:
            return self._may_lag(owner_pool, needed, overwritten)
        conf = self.view.configs.get(stake.vmid)
        parent = conf.get("parent") if conf else None
        for name in filter(stake.is_replica, sorted(needed)):
            replica_snapshots = stake.pool.snapshots[name]
            if {snapshot.guid for snapshot in owner_pool.snapshots.get(name, ())}.isdisjoint(
                snapshot.guid for snapshot in replica_snapshots
            ):
                if overwritten:
                    continue
                return f"has a different volume named {name}, with no snapshot in common"
            newest = max(owner_pool.snapshots[name], key=lambda snapshot: snapshot.txg)
            behind = max(snapshot.created for snapshot in replica_snapshots) - newest.created
            # A guest that was rolled back to a snapshot is expected to be as old as that snapshot.
            if behind > MAX_LAG_SECONDS and newest.name != parent:
                return f"has a version of {name} that is {span(behind)} older"
        return ""

    def _may_lag(self, owner_pool: Pool, disks: frozenset[str], overwritten: bool) -> str:
        """Return why the owner's disks may be much older than a replica that was not read, or an empty string.

        A disk without snapshots is safe, because replication cannot overwrite anything from it.
        """
        if not overwritten:
            return "may have different or older disks"
        newest = [
            max((snapshot.created for snapshot in owner_pool.snapshots.get(name, ())), default=None) for name in disks
        ]
        ages = [self.view.clock - created for created in newest if created is not None]
        return (
            f"has disks whose last snapshot is {span(max(ages))} old" if max(ages, default=0) > MAX_LAG_SECONDS else ""
        )


@cached_per_facts
def _replica_state(cluster: Cluster) -> _ReplicaState:
    without = {
        node.name: Pool({}, {}, node=node.name, states={})
        for node in cluster.responding_nodes
        if has_no_zfs(node.zfs_datasets)
    }
    view = cluster.replication
    targets = frozenset((job.guest, effective_target(view, job)) for job in view.jobs)
    return _ReplicaState(view, {**without, **pools_by_node(cluster)}, targets)


def _lacks_copy(stake: _VolumesAtRisk, other_pool: Pool) -> str:
    """Return why another node's replica cannot replace the data that would be lost, or an empty string if it can."""
    disks = (stake.disks or frozenset()) | (stake.present or frozenset())
    if not disks <= other_pool.datasets.keys():
        return "has an incomplete replica" if disks & other_pool.datasets.keys() else "has no replica"
    moment = _latest_common_time(other_pool, disks)
    if moment is None:
        return "has a replica whose disks have no replication snapshot in common"
    if stake.pool is None:
        return "has a replica that may be older"
    for name in filter(stake.is_replica, stake.present or ()):
        known = {snapshot.guid for snapshot in other_pool.snapshots.get(name, ())}
        if known.isdisjoint(snapshot.guid for snapshot in stake.pool.snapshots[name]):
            return f"has a different volume named {name}"
    behind = (_latest_common_time(stake.pool, stake.present or ()) or 0) - moment
    return f"has a replica that is {span(behind)} older" if behind > 0 else ""


def _latest_common_time(pool: Pool, names: Collection[str]) -> int | None:
    """Return the time of the latest replication snapshot that these datasets share."""
    latest = latest_common_snapshot([{snapshot.name for snapshot in pool.snapshots.get(name, ())} for name in names])
    return latest[0] if latest else None


def _present_disks(vmid: int, disks: frozenset[str] | None, pool: Pool | None) -> frozenset[str] | None:
    """Return the guest's disks in *pool*, or None if it was not read. If *disks* is None, match by volume name."""
    if pool is None:
        return None
    return disks & pool.datasets.keys() if disks is not None else frozenset(datasets_of_guest(pool.datasets, vmid))
