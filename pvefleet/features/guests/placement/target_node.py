"""A node as a target for guests: what it offers, and how much memory and pool space a plan leaves on it."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from copy import copy
from dataclasses import dataclass, field

from pvefleet.core.storage.types import is_sharing_unknown
from pvefleet.facts.guests.prerequisites import LocalFiles, Qemu
from pvefleet.facts.guests.room import DeviceMapping, HostResources
from pvefleet.facts.storage.zfs import Dataset
from pvefleet.features.guests.needs import Needs
from pvefleet.features.guests.placement.fit import Fit, Need, Obstacle
from pvefleet.model.cached_per_facts import cached_per_facts
from pvefleet.model.cluster import Cluster
from pvefleet.model.copies.copy import NO_REPLICA, Copy
from pvefleet.model.copies.zfs import copy_in_pool
from pvefleet.model.guests.owed import Departure
from pvefleet.model.nodes.thin_pools import PoolFault, stopped_storages
from pvefleet.model.replicas.jobs import effective_target
from pvefleet.model.replicas.target_only import Pool, pool_of
from pvefleet.model.runs.storage import write_problem

_MIN_RESERVE = 2**30
_RESERVE = 0.05
"""The fraction of its memory and of each pool that a node keeps in reserve."""
_GROWTH = 0.05
"""The fraction of a disk's size that its guest may write before an operator can attend to the pool."""
_GIB = 2**30


@dataclass(slots=True)
class TargetNode:
    """A node that could receive guests. None means that a value was not read.

    Attributes:
        mapped: the resource mappings that have a device on the node, by kind and name, and whether each supports live
            migration.
        host_paths: for each source of a raw ``lxc.mount.entry`` in the cluster, whether it exists on the node.
        memory: the memory that remains for guests, in bytes.
        space: the space that remains in each pool, in bytes.
        replication_disabled: the guests whose replication to the node is disabled. Its volumes of them may be newer
            than any replica.
        departures: the guests that are recorded to have left a failed node, by VMID and node.
        allowed: guests may be placed on the node. Otherwise only its replicas are reported.
        replicas: the guests that have a replication job to the node.
        cluster_jobs: the IDs of the replication jobs to all nodes.
        storage_problem: why the node cannot write, and so should receive no guest; empty if no reason is known.
        stopped_storages: the storages whose thin pool stops writes.
        unknown_sharing: the third-party storages that may be shared or local.
        is_config_only: only the configuration was read, so each job in *replicas* stands for a replica of unknown age.
        fits: the answers that :func:`pvefleet.features.guests.placement.node_fit.can_start` has given for the node.
    """

    name: str
    pool: Pool | None
    machinery: HostResources | None
    storages: frozenset[str] | None
    mapped: Mapping[tuple[str, str], bool] | None = None
    qemu: Qemu | None = None
    files: LocalFiles | None = None
    host_paths: Mapping[str, bool] | None = None
    memory: float = 0.0
    space: dict[str, float] = field(default_factory=dict)
    guests: int = 0
    replication_disabled: frozenset[int] = frozenset()
    departures: Mapping[tuple[int, str], Departure] = field(default_factory=dict)
    allowed: bool = True
    replicas: frozenset[int] = frozenset()
    cluster_jobs: frozenset[str] | None = None
    storage_problem: str = ""
    stopped_storages: Mapping[str, PoolFault] = field(default_factory=dict)
    unknown_sharing: frozenset[str] = frozenset()
    is_config_only: bool = False
    fits: dict[tuple[object, ...], Fit] = field(init=False, default_factory=dict)

    def __post_init__(self) -> None:
        """Subtract the reserves from the free memory and pool space."""
        if self.machinery is not None:
            self.memory = self.machinery.free - max(_MIN_RESERVE, _RESERVE * self.machinery.memory)
        for name, top in (self.pool.datasets if self.pool else {}).items():
            if "/" not in name:
                self.space[name] = usable_space(top)

    def replica(self, guest: Needs, *, now: float) -> Copy:
        """Return the node's best copy of the guest's local disks."""
        if not guest.disks:
            return Copy()
        if self.is_config_only:
            return Copy() if guest.vmid in self.replicas else NO_REPLICA
        if self.pool is None:
            return Copy("the node's ZFS pools could not be read")
        # An interrupted live migration leaves writes on the replica that are no state of the guest.
        may_have_run = guest.vmid in self.replication_disabled and guest.lock != "migrate"
        departure = self.departures.get((guest.vmid, self.name))
        return copy_in_pool(guest, self.pool, now=now, may_have_run=may_have_run, departure=departure)

    def capacity_problem(self, guest: Needs, *, start: bool, source: Pool | None = None) -> str:
        """Return why the node lacks capacity for the guest; empty if it has enough or the capacity was not read.

        With *source*, disks that have no replica on the node are copied in full from that pool.
        """
        if self.storage_problem:
            return self.storage_problem
        if start and self.machinery is not None and guest.memory > self.memory:
            free, needed = max(0.0, self.memory) / _GIB, guest.memory / _GIB
            return f"the guest needs {needed:.1f} GiB of memory, but only {free:.1f} GiB is available"
        for pool, bytes_ in self._space_needed(guest, source).items():
            remaining = self.space.get(pool, 0.0)
            if self.pool is not None and bytes_ > max(0.0, remaining):
                free, needed = max(0.0, remaining) / _GIB, bytes_ / _GIB
                why = f"the guest needs {needed:.1f} GiB in ZFS pool {pool}, but only {free:.1f} GiB is available"
                return why + _reservation_advice(self.pool, pool)
        return ""

    def write_obstacle(self, storage: str) -> Obstacle | None:
        """Return why no volume can be written on *storage*, or None if no reason is known."""
        fault = self.stopped_storages.get(storage)
        if fault is None:
            return None
        why = f"storage {storage} cannot be written: {fault.message}"
        return Obstacle(why, Need.STORAGE, (storage,), fault.finding().advice)

    def reserve(self, guest: Needs, *, start: bool, source: Pool | None = None) -> None:
        """Subtract the guest's memory and space from the capacity.

        The arguments are as for :meth:`capacity_problem`.
        """
        self.guests += 1
        if start:
            self.memory -= guest.memory
        for pool, bytes_ in self._space_needed(guest, source).items():
            self.space[pool] = self.space.get(pool, 0.0) - bytes_

    def _space_needed(self, guest: Needs, source: Pool | None) -> dict[str, float]:
        return space_needed((disk.dataset for disk in guest.disks), self.pool, source)


def usable_space(pool: Dataset) -> float:
    """Return the free bytes of a pool, given as its top dataset, less the reserve. Negative if that is in use."""
    return pool.available - _RESERVE * (pool.used + pool.available)


def space_needed(datasets: Iterable[str], target: Pool | None, source: Pool | None) -> dict[str, float]:
    """Return the space that disks need in each pool of *target*: growth, plus the size of disks without a replica."""
    taken: dict[str, float] = {}
    for dataset in datasets:
        found, copied_bytes = target.datasets.get(dataset) if target else None, 0
        if found is None and source is not None and (found := source.datasets.get(dataset)) is not None:
            copied_bytes = found.used
        if found is not None:
            pool = dataset.partition("/")[0]
            reserved = _unused_reservation(source if copied_bytes else target, found)
            growth = max(0.0, _GROWTH * (found.volsize or found.referenced) - reserved)
            taken[pool] = taken.get(pool, 0.0) + copied_bytes + growth
    return taken


def _unused_reservation(pool: Pool | None, volume: Dataset) -> int:
    """Return the space that is available to a thick volume, but not to the other datasets of its storage."""
    parent = pool.datasets.get(volume.name.rpartition("/")[0]) if pool else None
    return max(0, volume.available - parent.available) if parent else 0


def _reservation_advice(pool: Pool, pool_name: str) -> str:
    """Return how to free the space that a volume still reserves if it was salvaged manually or by an older release."""
    for name in (name for names in pool.set_aside.values() for name in names):
        if name.startswith(f"{pool_name}/") and "/salvage-" in name and pool.datasets[name].reservation:
            return f"; release the space that a salvaged disk reserves: zfs set refreservation=none {name}"
    return ""


def target_node(cluster: Cluster, name: str) -> TargetNode:
    """Return the node *name* with its current capacity, as a copy on which the caller may place guests."""
    node = copy(_read(cluster, name))
    node.space = dict(node.space)
    return node


@cached_per_facts
def _read(cluster: Cluster, name: str) -> TargetNode:
    node = _as_configured(cluster, name) if cluster.is_config_only else _as_polled(cluster, name)
    storages = cluster.storages.or_else({})
    node.stopped_storages = stopped_storages(cluster, name)
    node.unknown_sharing = frozenset(storage.id for storage in storages.values() if is_sharing_unknown(storage))
    return node


def _as_polled(cluster: Cluster, name: str) -> TargetNode:
    node = cluster.node(name)
    if not node.hardware.was_polled:
        return TargetNode(name, pool_of(cluster, name), None, None)
    return TargetNode(
        name=name,
        pool=pool_of(cluster, name),
        machinery=node.hardware.or_none,
        storages=node.free_space.map(frozenset).or_none,
        mapped=_mapped_on(node.pve_name, node.device_mappings.or_none),
        qemu=node.qemu_versions.or_none,
        files=node.local_files.or_none,
        host_paths=node.host_paths.or_none,
        storage_problem=write_problem(cluster, name),
    )


def _as_configured(cluster: Cluster, name: str) -> TargetNode:
    """Return the node with the storages, mappings and jobs that /etc/pve gives it. Its hardware remains a doubt."""
    view = cluster.replication
    defined = view.storages.or_none
    allowed = (storage for storage in (defined or {}).values() if not storage.nodes or name in storage.nodes)
    enabled = frozenset(storage.id for storage in allowed if not storage.disabled)
    mapped = _mapped_on(name, cluster.nodes[0].device_mappings.or_none)
    replicas = frozenset(job.guest for job in view.jobs if not job.remove_job and effective_target(view, job) == name)
    storages = None if defined is None else enabled
    return TargetNode(name, None, None, storages, mapped, replicas=replicas, is_config_only=True)


def _mapped_on(pve_name: str, mappings: Iterable[DeviceMapping] | None) -> Mapping[tuple[str, str], bool] | None:
    if mappings is None:
        return None
    return {(mapping.kind, mapping.name): mapping.live for mapping in mappings if pve_name in mapping.nodes}
