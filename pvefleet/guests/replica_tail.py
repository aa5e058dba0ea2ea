"""What the next run of a replication job would take away on its target: writes and snapshots that the source lacks.

A run makes the target an exact copy: ``zfs recv -F`` rolls its volumes back to the newest snapshot that both sides
have, and removes what the source has not. A node that had the guest before loses all that it wrote after its last run.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterator, Mapping
from dataclasses import dataclass

from parsers.guest_conf import GuestConf
from parsers.storage_cfg import Storage
from pvefleet.cluster.cached_per_facts import cached_per_facts
from pvefleet.cluster.membership import membership
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.zfs import Dataset, VolumeSnapshot
from pvefleet.guests.replication_cover import dataset_of, replicated_volumes
from pvefleet.guests.replication_view import ReplicationView, replication_view

MOUNTED = 128 * 1024
"""Bytes that a container's file system may have been written to by nothing but being mounted.

Where the job is off, the guest may have run there since, as on a node that died and is back: then every byte counts.
"""
_INTERNAL = "__replicate_"


@dataclass(frozen=True, slots=True)
class Tail:
    """What one volume on a target has that the source has not.

    Attributes:
        volume: as the guest's configuration names it.
        written: bytes written there since its last snapshot.
        snapshots: those that only the target has, oldest first.
        stranger: have both sides no snapshot in common? Then a run fails, and takes nothing away.
    """

    volume: str
    dataset: str
    written: int
    snapshots: tuple[str, ...]
    stranger: bool


@dataclass(frozen=True, slots=True)
class Pool:
    """The guests' volumes on one node, and their snapshots in the order in which they were taken, both by dataset.

    *version* is that of the node's ``libpve-storage-perl``; empty where it was not seen.
    """

    datasets: Mapping[str, Dataset]
    snapshots: Mapping[str, tuple[VolumeSnapshot, ...]]
    version: str = ""


def pool_of(facts: ClusterFacts, node: str) -> Pool | None:
    """Return what a node's pools hold; None where they were not read. *facts* hold ZFS."""
    pools = _pools(facts)
    if node not in pools:
        pools[node] = _pool(facts, node)
    return pools[node]


@cached_per_facts
def _pools(_facts: ClusterFacts) -> dict[str, Pool | None]:
    return {}


@cached_per_facts
def _view(facts: ClusterFacts) -> ReplicationView:
    return replication_view(facts, membership(facts))


def _pool(facts: ClusterFacts, node: str) -> Pool | None:
    seen = next((one.zfs for one in facts.responding_nodes if one.name == node), None)
    if seen is None or seen.datasets.value is None or seen.snapshots.value is None:
        return None
    snapshots: dict[str, list[VolumeSnapshot]] = {}
    for one in seen.snapshots.value:
        snapshots.setdefault(one.dataset, []).append(one)
    return Pool(
        {one.name: one for one in seen.datasets.value},
        {name: tuple(found) for name, found in snapshots.items()},
        seen.version.value or "",
    )


def copied_volumes(vmid: int, conf: GuestConf, storages: Mapping[str, Storage]) -> Mapping[str, str]:
    """Return the volumes of a guest that replication copies, with their datasets, which are called alike everywhere."""
    return {
        volume.name: dataset_of(volume.name, storages)
        for volume in replicated_volumes(vmid, conf, storages)
        if volume.replicable and not volume.left_out
    }


def tails(facts: ClusterFacts, job: str, *, source: str, target: str) -> tuple[Tail, ...] | None:
    """Return what a run of *job* from *source* to *target* would take away, volume by volume.

    None where the guest's configuration, the storages or a pool were not read: nobody knows. *facts* hold REPLICATION,
    GUEST_CONFIGS and ZFS.
    """
    ours, theirs = pool_of(facts, source), pool_of(facts, target)
    if ours is None or theirs is None:
        return None
    return tails_between(_view(facts), job, (source, ours), (target, theirs))


def tails_between(
    view: ReplicationView, job: str, source: tuple[str, Pool], target: tuple[str, Pool]
) -> tuple[Tail, ...] | None:
    """Return the same, of nodes whose pools are known: for whoever looks at many jobs."""
    vmid = int(job.partition("-")[0])
    conf = view.configs.get(vmid)
    if conf is None or view.storages is None:
        return None
    usable = {snapshot.name for snapshot in conf.snapshots}
    tried = _last_try(view, job, source[0], target[0])
    least = 0 if _is_off(view, job) else MOUNTED
    return tuple(_tails(copied_volumes(vmid, conf, view.storages), source[1], target[1], usable, tried, least))


def _is_off(view: ReplicationView, job: str) -> bool:
    guest, _, number = job.partition("-")
    at = bisect_left(view.jobs, (int(guest), int(number)), key=lambda one: (one.guest, one.number))
    return at < len(view.jobs) and view.jobs[at].id == job and view.jobs[at].disabled


def _last_try(view: ReplicationView, job: str, source: str, target: str) -> str:
    """Return the snapshot that the job's last run made: where that failed, the target may have received it already."""
    owner = view.owners.get(source)
    state = owner.states.get((int(job.partition("-")[0]), target)) if owner and owner.states else None
    return f"{_INTERNAL}{job}_{state.last_try}__" if state else ""


def _tails(
    volumes: Mapping[str, str], ours: Pool, theirs: Pool, usable: set[str], tried: str, least: int
) -> Iterator[Tail]:
    for volume, name in volumes.items():
        dataset = theirs.datasets.get(name)
        if dataset is None:
            continue
        known = {one.guid for one in ours.snapshots.get(name, ())}
        there = theirs.snapshots.get(name, ())
        common = [one for one in there if one.guid in known and (one.name in usable or one.name.startswith(_INTERNAL))]
        newest = common[-1].txg if common else 0
        lacking = tuple(
            one.name
            for one in there
            if one.guid not in known and one.name != tried and (one.txg > newest or not one.name.startswith(_INTERNAL))
        )
        written = dataset.written if dataset.volume or dataset.written > least else 0
        if not common or lacking or written:
            yield Tail(volume, name, written, lacking, stranger=not common)
