"""Find what the next run of a replication job would destroy on its target: writes and snapshots the source lacks.

A run makes the target an exact copy of the source. ``zfs recv -F`` rolls the target's volumes back to the newest common
snapshot and removes what the source does not have. A former owner of the guest therefore loses everything that it wrote
after its last replication. Before the transfer, ``pvesr prepare-local-job`` also deletes each *stale* volume on the
target: a volume of the guest that has a snapshot of the job, but that the run does not replicate.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass, field

from parsers.guest_conf import GuestConf
from parsers.replication_cfg import ReplicationJob
from parsers.storage_cfg import Storage
from pvefleet.core.formatting import size
from pvefleet.core.grouping import grouped
from pvefleet.core.storage.types import is_local_zfs
from pvefleet.facts.cluster_facts import ClusterFacts, NodeFacts
from pvefleet.facts.guests.replica_files import REPLICA_FILES, FileScan
from pvefleet.facts.storage.zfs import ZFS, Dataset, VolumeSnapshot, ZfsFacts
from pvefleet.model.cached_per_facts import cached_per_facts
from pvefleet.model.replicas.jobs import ReplicationView, replication_view
from pvefleet.model.replicas.unavailable_pools import UnavailablePool, unavailable_pool
from pvefleet.model.replicas.volumes import dataset_of, replicated_volumes

_GUEST_DISK = re.compile(r"/(?:vm|base|subvol|basevol)-([0-9]+)-(?!state-|cloudinit$)[^/]*$")
_SET_ASIDE = re.compile(r"/(?:salvage|old)-[0-9.]+-(?:vm|base|subvol|basevol)-([0-9]+)-[^/]*$")
_INTERNAL = "__replicate_"


@dataclass(frozen=True, slots=True)
class TargetOnlyData:
    """The data of one volume that exists on the target but not on the source.

    Attributes:
        volume: the volume's name in the guest configuration.
        written: the bytes written on the target since its last snapshot.
        snapshots: the snapshots that only the target has, oldest first.
        unrelated: the two volumes have no common snapshot. A run then fails and destroys nothing.
        may_be_harmless: the volume is a file system in which no changed file is known to account for *written*.
        stale: the job no longer replicates the volume, so a run deletes it.
    """

    volume: str
    dataset: str
    written: int
    snapshots: tuple[str, ...]
    unrelated: bool
    may_be_harmless: bool = False
    is_on_source: bool = True
    """False if the source lacks the volume, so that the target may have its last copy."""
    stale: bool = False

    @property
    def description(self) -> str:
        """The dataset and its data, as a line of evidence."""
        parts = ["the guest no longer replicates this volume, so a run deletes it"] if self.stale else []
        parts += [describe_writes(self.written, may_be_harmless=self.may_be_harmless)] if self.written else []
        parts += [f"snapshots {', '.join(self.snapshots)}"] if self.snapshots else []
        return f"{self.dataset}: {'; '.join(parts)}"


def describe_writes(written: int, *, may_be_harmless: bool) -> str:
    """Describe the ``written`` property of a dataset."""
    causes = " (changed files, or only the result of reading files or mounting an encrypted dataset)"
    return f"{size(written)} written since its last snapshot{causes if may_be_harmless else ''}"


@dataclass(frozen=True, slots=True)
class Pool:
    """The guest volumes in a node's ZFS pools, and their snapshots in order of creation, both by dataset.

    A volume that *datasets* lacks may still exist: ask :meth:`unavailable` before concluding that it does not.

    Attributes:
        version: that of the node's ``libpve-storage-perl``; empty if it is unknown.
        states: the state of each imported pool; None if that was not read.
        guest_disks: the datasets that are named like a guest's disk, by VMID.
        set_aside: the disks that a salvage or a restore has renamed, by VMID.
    """

    datasets: Mapping[str, Dataset]
    snapshots: Mapping[str, tuple[VolumeSnapshot, ...]]
    version: str = ""
    node: str = ""
    states: Mapping[str, str] | None = None
    scans: Callable[[], Mapping[str, FileScan]] = field(default=dict, compare=False)
    guest_disks: Mapping[int, list[str]] = field(default_factory=dict)
    set_aside: Mapping[int, list[str]] = field(default_factory=dict)

    def unavailable(self, volumes: Iterable[str]) -> UnavailablePool | None:
        """Return why it is unknown whether one of these datasets exists, or None if that is known for all."""
        roots = [name.rpartition("/")[0] for name in volumes if name not in self.datasets]
        return unavailable_pool(self.node, roots, self.datasets, self.states) if roots else None

    def has_changed(self, name: str) -> bool | None:
        """Return whether a dataset's content has changed since its last snapshot, or None if that is unknown."""
        dataset, snapshots = self.datasets[name], self.snapshots.get(name)
        if dataset.volume or not dataset.written or not snapshots:
            return dataset.written > 0
        scan = self.scans().get(name)
        if scan is None or (scan.snapshot_guid, scan.written) != (snapshots[-1].guid, dataset.written):
            return None
        return scan.changed

    def is_locked(self, name: str) -> bool:
        """Return whether the encryption key of a volume, or of the storage that would receive it, is not loaded."""
        dataset = self.datasets.get(name) or self.datasets.get(name.rpartition("/")[0])
        return dataset is not None and dataset.locked


@cached_per_facts
def pool_of(facts: ClusterFacts, node: str) -> Pool | None:
    """Return the contents of a node's ZFS pools, or None if they were not read."""
    member = facts.responding_node(node)
    seen = member.get(ZFS) if member else None
    return read_pool(member, seen) if member and seen else None


def read_pool(member: NodeFacts, seen: ZfsFacts) -> Pool | None:
    """Return the contents of the pools in the listings *seen* of *member*, or None if a listing failed."""
    if not seen.datasets.is_read or not seen.snapshots.is_read:
        return None
    snapshots = grouped((snapshot.dataset, snapshot) for snapshot in seen.snapshots.value)
    names = [dataset.name for dataset in seen.datasets.value]
    guest_disks = grouped((int(match[1]), name) for name in names if (match := _GUEST_DISK.search(name)))
    set_aside = grouped((int(match[1]), name) for name in names if (match := _SET_ASIDE.search(name)))
    return Pool(
        {dataset.name: dataset for dataset in seen.datasets.value},
        {name: tuple(found) for name, found in snapshots.items()},
        seen.version.or_none or "",
        member.name,
        seen.pool_states,
        lambda: member.get(REPLICA_FILES) or {},
        guest_disks,
        set_aside,
    )


def unavailable_for_guest(
    facts: ClusterFacts, node: str, vmid: int, conf: GuestConf | None = None
) -> UnavailablePool | None:
    """Return the unavailable pool in which *node* may have volumes of a guest; None if its pools were not read.

    A storage that is restricted to other nodes is ignored. *conf* replaces the guest's current configuration.
    """
    view, pool = replication_view(facts), pool_of(facts, node)
    if pool is None or not view.storages.is_read:
        return None
    conf = conf or view.configs.get(vmid)
    used = (
        {name.partition(":")[0] for name in replicated_datasets(vmid, conf, view.storages.value)}
        if conf
        else view.storages.value
    )
    pve_name = facts.node(node).pve_name
    roots = (
        storage.get("pool") or ""
        for storage in view.storages.value.values()
        if storage.id in used and is_local_zfs(storage) and (not storage.nodes or pve_name in storage.nodes)
    )
    return unavailable_pool(node, roots, pool.datasets, pool.states)


def replicated_datasets(vmid: int, conf: GuestConf, storages: Mapping[str, Storage]) -> Mapping[str, str]:
    """Return the guest's replicated volumes with their datasets, which have the same name on every node."""
    return {
        volume.name: dataset_of(volume.name, storages)
        for volume in replicated_volumes(vmid, conf, storages)
        if volume.replicable and not volume.excluded
    }


def target_only_data(facts: ClusterFacts, job: str, *, source: str, target: str) -> tuple[TargetOnlyData, ...] | None:
    """Return, for each volume, what a run of *job* from *source* to *target* would destroy.

    Return None (unknown) if the guest's configuration, storage.cfg or a pool was not read, or if the pool is
    unavailable.
    """
    source_pool, target_pool = pool_of(facts, source), pool_of(facts, target)
    if source_pool is None or target_pool is None:
        return None
    return target_only_data_in_pools(replication_view(facts), job, (source, source_pool), (target, target_pool))


def target_only_data_in_pools(
    view: ReplicationView, job: str, source: tuple[str, Pool], target: tuple[str, Pool]
) -> tuple[TargetOnlyData, ...] | None:
    """Like :func:`target_only_data`, but with the pools already looked up, for callers that check many jobs."""
    vmid = int(job.partition("-")[0])
    conf = view.configs.get(vmid)
    if conf is None or not view.storages.is_read:
        return None
    volumes = replicated_datasets(vmid, conf, view.storages.value)
    if source[1].unavailable(volumes.values()) or target[1].unavailable(volumes.values()):
        return None
    usable = {snapshot.name for snapshot in conf.snapshots}
    tried, entry = _last_try(view, job, source[0], target[0]), view.jobs_by_id.get(job)
    may_have_run = entry is None or may_have_run_on(view, entry, target[0])
    found = tuple(_compare_volumes(volumes, source[1], target[1], usable, tried, may_have_run))
    if may_have_run:
        # The ID of a job that does not exist yet, or any more, says nothing about the snapshots on the target.
        prefix = f"{_INTERNAL}{job}_" if entry else f"{_INTERNAL}{vmid}-"
        found += tuple(_stale_volumes(view, vmid, prefix, volumes, source[1], target[1]))
    return found


def pending_deletions(volumes: Iterable[str], source: Pool, target: Pool) -> Iterator[str]:
    """Yield the full names of the snapshots that were deleted on the source after they had been replicated."""
    for name in volumes:
        known = {snapshot.guid for snapshot in source.snapshots.get(name, ())}
        snapshots = target.snapshots.get(name, ())
        newest = max((snapshot.txg for snapshot in snapshots if snapshot.guid in known), default=0)
        for snapshot in snapshots:
            if snapshot.txg < newest and snapshot.guid not in known and not snapshot.name.startswith(_INTERNAL):
                yield f"{name}@{snapshot.name}"


def may_have_run_on(view: ReplicationView, job: ReplicationJob, target: str) -> bool:
    """Return whether the guest may have left *target* without a final replication.

    A failover disables the job. HA leaves it enabled, but the job has then never succeeded on the guest's new node.
    """
    if job.disabled or job.source == target:
        return True
    owner = view.owners.get(view.node_of(job.guest))
    if owner is None or owner.states is None:
        return False
    state = owner.states.get((job.guest, target))
    return state is None or not state.last_sync


def _stale_volumes(
    view: ReplicationView, vmid: int, prefix: str, volumes: Mapping[str, str], source: Pool, target: Pool
) -> Iterator[TargetOnlyData]:
    """Yield the stale volumes that are more than a replica. *prefix* begins the names of the job's snapshots.

    Such a volume is a disk that was detached after a recovery, or the old disk of a guest that was restored under
    another volume name.
    """
    for dataset, volume in other_disks(view, vmid, volumes, target).items():
        snapshots = target.snapshots.get(dataset, ())
        if not any(snapshot.name.startswith(prefix) for snapshot in snapshots):
            continue
        written = target.datasets[dataset].written
        on_source = {snapshot.guid for snapshot in source.snapshots.get(dataset, ())}
        if written or snapshots[-1].guid not in on_source:
            yield TargetOnlyData(volume, dataset, written, (), unrelated=False, stale=True)


def other_disks(view: ReplicationView, vmid: int, volumes: Mapping[str, str], pool: Pool) -> Mapping[str, str]:
    """Map the guest's disks in *pool* that are not among its replicated *volumes* from dataset to volume name."""
    storages = [storage for storage in view.storages.value.values() if is_local_zfs(storage)]
    found = {}
    for dataset in sorted(set(pool.guest_disks.get(vmid, ())).difference(volumes.values())):
        root, _, name = dataset.rpartition("/")
        storage = next((storage for storage in storages if storage.get("pool") == root), None)
        if storage is not None:
            found[dataset] = f"{storage.id}:{name}"
    return found


def _last_try(view: ReplicationView, job: str, source: str, target: str) -> str:
    """Return the snapshot of the job's last attempt. The target may have received it even if the run failed."""
    owner = view.owners.get(source)
    state = owner.states.get((int(job.partition("-")[0]), target)) if owner and owner.states else None
    return f"{_INTERNAL}{job}_{state.last_try}__" if state else ""


def _compare_volumes(
    volumes: Mapping[str, str], source_pool: Pool, target_pool: Pool, usable: set[str], tried: str, may_have_run: bool
) -> Iterator[TargetOnlyData]:
    for volume, name in volumes.items():
        dataset = target_pool.datasets.get(name)
        if dataset is None:
            continue
        known = {snapshot.guid for snapshot in source_pool.snapshots.get(name, ())}
        target_snapshots = target_pool.snapshots.get(name, ())
        common = [
            snapshot
            for snapshot in target_snapshots
            if snapshot.guid in known and (snapshot.name in usable or snapshot.name.startswith(_INTERNAL))
        ]
        newest = common[-1].txg if common else 0
        # A newer snapshot may hide writes from ``written``. An older one was deleted on the source on purpose, unless
        # the configuration still has it.
        lacking = tuple(
            snapshot.name
            for snapshot in target_snapshots
            if snapshot.guid not in known
            and snapshot.name != tried
            and (snapshot.txg > newest or snapshot.name in usable)
        )
        # A running guest can write in the very second of the snapshot, which a scan of the files does not detect.
        changed = target_pool.has_changed(name)
        written = dataset.written if may_have_run or changed is not False else 0
        if not common or lacking or written:
            may_be_harmless = bool(written) and not changed
            yield TargetOnlyData(
                volume,
                name,
                written,
                lacking,
                unrelated=not common,
                may_be_harmless=may_be_harmless,
                is_on_source=name in source_pool.datasets,
            )
