"""The space that new replicas take on their targets. They must leave the same reserve as a migration."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass

from pvefleet.core.finding import Finding
from pvefleet.core.findings.jobs import NO_SPACE_FOR_REPLICAS
from pvefleet.core.formatting import listed, size
from pvefleet.facts.storage.zfs import Dataset
from pvefleet.features.guests.placement.target_node import space_needed, usable_space
from pvefleet.features.guests.replicas.snapshot_disks import pools_by_node
from pvefleet.model.cluster import Cluster
from pvefleet.model.replicas.jobs import JobPlace
from pvefleet.model.replicas.target_only import replicated_datasets


@dataclass(frozen=True, slots=True)
class _NewVolume:
    """A volume that a job sends in full. *needed* is its *size* plus the growth that a migration allows for."""

    job: str
    parent: Dataset
    size: int
    needed: float


@dataclass(frozen=True, slots=True)
class _TargetPool:
    """A pool on *node*, given as its top dataset, and the volumes that it would receive."""

    node: str
    top: Dataset
    volumes: Sequence[_NewVolume]

    @property
    def added(self) -> int:
        return sum(volume.size for volume in self.volumes)

    def used_share(self, added: int = 0) -> float:
        return (self.top.used + added) / max(1, self.top.used + self.top.available)


def capacity_findings(cluster: Cluster, places: Iterable[JobPlace]) -> Iterator[Finding]:
    """Yield a finding for each pool that cannot take all of its new replicas and keep its reserve."""
    for pool in _target_pools(cluster, places):
        if problem := _overflow(pool) or _reserve_shortfall(pool):
            evidence = [f"job {volume.job}: {size(volume.size)}" for volume in pool.volumes]
            yield NO_SPACE_FOR_REPLICAS.finding(pool.node, problem, evidence)


def usage_lines(cluster: Cluster, places: Iterable[JobPlace]) -> tuple[str, ...]:
    """Return a line with the usage of the target pools after the first runs; none if no volume is sent in full."""
    pools = sorted(_target_pools(cluster, places), key=lambda pool: -pool.used_share(pool.added))
    usages = [f"{pool.top.name} on {pool.node} {_growth(pool)}" for pool in pools]
    return (f"ZFS pool usage rises: {listed(usages)}",) if usages else ()


def _growth(pool: _TargetPool) -> str:
    before, after = f"{pool.used_share():.0%}", f"{pool.used_share(pool.added):.0%}"
    return f"by {size(pool.added)}" if before == after else f"from {before} to {after} (+{size(pool.added)})"


def _overflow(pool: _TargetPool) -> str:
    """Describe a storage's dataset that is too small for its new volumes. A quota can make it smaller than the pool."""
    for parent in dict.fromkeys(volume.parent for volume in pool.volumes):
        total = sum(volume.size for volume in pool.volumes if volume.parent == parent)
        if total > parent.available:
            return (
                f"ZFS pool {parent.name} on {pool.node} has {size(parent.available)} free, but the new replicas need "
                f"{size(total)}"
            )
    return ""


def _reserve_shortfall(pool: _TargetPool) -> str:
    needed, usable = sum(volume.needed for volume in pool.volumes), max(0.0, usable_space(pool.top))
    if needed <= usable:
        return ""
    return (
        f"the new replicas would fill ZFS pool {pool.top.name} on {pool.node} to {pool.used_share(pool.added):.0%}: "
        f"they need {size(int(needed))} including growth, but only {size(int(usable))} is free above the pool's reserve"
    )


def _target_pools(cluster: Cluster, places: Iterable[JobPlace]) -> list[_TargetPool]:
    """Return the pools that receive volumes which they do not have yet. Nodes that were not read are omitted."""
    view, pools = cluster.replication, pools_by_node(cluster)
    volumes: dict[tuple[str, Dataset], list[_NewVolume]] = defaultdict(list)
    for place in places:
        conf, source, target = view.configs.get(place.guest), pools.get(place.owner), pools.get(place.target)
        if conf is None or not view.storages.is_read or source is None or target is None:
            continue
        for name in replicated_datasets(place.guest, conf, view.storages.value).values():
            parent = target.datasets.get(name.rpartition("/")[0])
            if parent is None or name in target.datasets or name not in source.datasets:
                continue
            ((pool, needed),) = space_needed((name,), target, source).items()
            volume = _NewVolume(place.job, parent, source.datasets[name].used, needed)
            volumes[place.target, target.datasets.get(pool, parent)].append(volume)
    return [_TargetPool(node, top, new) for (node, top), new in volumes.items()]
