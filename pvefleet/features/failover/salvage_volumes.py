"""Which volumes on a returned node ``guest.salvage`` renames, and which guests it must skip."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import count

from pvefleet.core.program import PROGRAM
from pvefleet.core.storage.types import is_local_zfs
from pvefleet.features.failover.logical_volumes import new_paths
from pvefleet.features.guests.listing import selected_vmids
from pvefleet.features.guests.replicas.jobs import quorate_view, require_quorate_view
from pvefleet.features.guests.replicas.last_copy import disks_missing_on_owner
from pvefleet.features.guests.replicas.snapshot_disks import pools_by_node
from pvefleet.model.cluster import Cluster
from pvefleet.model.copies.copy import CopyKind
from pvefleet.model.copies.listing import spare_copies
from pvefleet.model.copies.old_volumes import OldVolumes, old_volumes, volume_name
from pvefleet.model.guests.owed import departures
from pvefleet.model.replicas.jobs import ReplicationView, effective_target, has_no_zfs
from pvefleet.model.replicas.target_only import (
    Pool,
    other_disks,
    pool_of,
    replicated_datasets,
    target_only_data_in_pools,
    unavailable_for_guest,
)
from pvefleet.model.replicas.unreplicated import displaced_guests
from pvefleet.model.replicas.volumes import dataset_of, refers_to, replication_time_of


@dataclass(frozen=True, slots=True)
class SalvagedVolume:
    """A volume to save: its present name, which the next replica would also use, and its new name *aside*.

    *reservation* is the ``refreservation`` of a thick volume, in bytes. It is released to make room for the replica.
    *lvm_storage* is the storage of a logical volume, whose names are ``/dev/GROUP/NAME``. It is empty for ZFS.
    """

    vmid: int
    dataset: str
    aside: str
    reservation: int = 0
    lvm_storage: str = ""


def volumes_to_salvage(cluster: Cluster, node: str, selector: str) -> tuple[SalvagedVolume, ...]:
    """Return all volumes on *node* of each guest with unreplicated data there. A guest's volumes belong together."""
    volumes = (*_replicated_volumes(cluster, node, selector), *_volumes_of_restored_guests(cluster, node, selector))
    return tuple({volume.dataset: volume for volume in volumes}.values())


def _old_volumes(cluster: Cluster, node: str, selector: str) -> Iterator[OldVolumes]:
    return (old_volumes(cluster, vmid, node) for vmid in selected_vmids(cluster, selector))


def _volumes_of_restored_guests(cluster: Cluster, node: str, selector: str) -> Iterator[SalvagedVolume]:
    view, pool = quorate_view(cluster), pool_of(cluster, node)
    if view is None or not view.storages.is_read:
        return
    for old in _old_volumes(cluster, node, selector):
        # If the owner lacks the disks, these volumes are the guest's last copy and must keep their names.
        if not old.to_salvage or old.unknown or disks_missing_on_owner(cluster, old.vmid):
            continue
        for volume in old.to_salvage:
            storage = view.storages.value[volume.partition(":")[0]]
            if not is_local_zfs(storage):
                names, time = (
                    cluster.node(node).volumes_on(storage.id).or_else(()),
                    departures(cluster)[old.vmid, node].at,
                )
                paths = new_paths(volume_name(volume), storage, names, time)
                yield from (SalvagedVolume(old.vmid, *pair, lvm_storage=storage.id) for pair in paths.items())
            elif pool and (dataset := dataset_of(volume, view.storages.value)) in pool.datasets:
                yield _salvaged_volume(cluster, old.vmid, dataset, pool)


def _replicated_volumes(cluster: Cluster, node: str, selector: str) -> tuple[SalvagedVolume, ...]:
    view, pool = quorate_view(cluster), pool_of(cluster, node)
    if view is None or pool is None or not view.storages.is_read:
        return ()
    chosen = frozenset(selected_vmids(cluster, selector))
    pools = pools_by_node(cluster)
    # The old disks remain even if their job has been deleted or names no source.
    leading = {job.guest: job.id for job in view.jobs if effective_target(view, job) == node}
    # HA leaves the job of a recovered guest enabled. The guest did run on the node, so even a small write counts.
    displaced = {guest.job.id for guest in displaced_guests(cluster, node)}
    jobs = tuple(replace(job, disabled=True) if job.id in displaced else job for job in view.jobs)
    strict, stopped = replace(view, jobs=jobs), {job.id for job in jobs if job.disabled}
    found: list[SalvagedVolume] = []
    for vmid, (owner, _) in sorted(view.guests.or_else({}).items()):
        owner_pool = pools.get(owner)
        # If the owner lacks the disks, these volumes are the guest's last copy and must keep their names.
        if vmid not in chosen or owner == node or owner_pool is None or disks_missing_on_owner(cluster, vmid):
            continue
        job = leading.get(vmid, f"{vmid}-0")
        data = target_only_data_in_pools(strict, job, (owner, owner_pool), (node, pool))
        if data is None:
            continue
        volumes = replicated_datasets(vmid, view.configs[vmid], view.storages.value)
        detached = _detached_disks(view, vmid, volumes, pool, stale={volume.dataset for volume in data if volume.stale})
        # No run deletes a disk that was added after the last replication, but nothing refers to that data any more.
        if data or (detached and job in stopped):
            datasets = (*(dataset for dataset in volumes.values() if dataset in pool.datasets), *detached)
            found += [_salvaged_volume(cluster, vmid, dataset, pool) for dataset in datasets]
    return tuple(found)


def _detached_disks(
    view: ReplicationView, vmid: int, volumes: Mapping[str, str], pool: Pool, *, stale: Collection[str]
) -> list[str]:
    """Return the guest's other disks in *pool* that are *stale*, or that no guest refers to.

    A disk that another guest of that node uses keeps its name.
    """
    datasets = []
    for dataset, volume in other_disks(view, vmid, volumes, pool).items():
        users = [other for other, conf in view.configs.items() if refers_to(conf, volume)]
        is_in_use = any(view.node_of(user) == pool.node for user in users)
        if not users or (dataset in stale and not is_in_use):
            datasets.append(dataset)
    return datasets


def _salvaged_volume(cluster: Cluster, vmid: int, dataset: str, pool: Pool) -> SalvagedVolume:
    """Return a volume with its new name, which belongs to no guest and has the time of its data."""
    parent, _, name = dataset.rpartition("/")
    last = max((replication_time_of(snapshot.name) or 0 for snapshot in pool.snapshots.get(dataset, ())), default=0)
    for copy in spare_copies(cluster, vmid):
        if (copy.node, copy.kind) == (pool.node, CopyKind.FORMER_OWNER) and dataset in copy.volumes:
            last = copy.time or last
    names = (f"{parent}/salvage-{number}-{name}" for number in count(last))
    aside = next(candidate for candidate in names if candidate not in pool.datasets)
    return SalvagedVolume(vmid, dataset, aside, pool.datasets[dataset].reservation)


def blocked_guests(cluster: Cluster, node: str, selector: str) -> Iterator[tuple[int, str]]:
    """Yield the selected guests that may have unreplicated data on *node* but cannot be salvaged, with the reason."""
    view, pool = require_quorate_view(cluster), pool_of(cluster, node)
    replicated = {job.guest for job in view.jobs if effective_target(view, job) == node}
    if any(other.name == node and has_no_zfs(other.zfs_datasets) for other in cluster.responding_nodes):
        pool = Pool({}, {}, node=node, states={})
    for vmid in selected_vmids(cluster, selector):
        owner, conf = view.node_of(vmid), view.configs.get(vmid)
        if pool is None or conf is None or owner == node:
            continue
        datasets = replicated_datasets(vmid, conf, view.storages.value).values()
        present, owner_pool = [name for name in datasets if name in pool.datasets], pool_of(cluster, owner)
        is_expected = present or vmid in replicated
        unavailable = pool.unavailable(datasets) if is_expected else unavailable_for_guest(cluster, node, vmid)
        if present and owner_pool and not unavailable:
            unavailable = owner_pool.unavailable(datasets)
        if unavailable:
            yield vmid, f"cannot check guest {vmid} for unreplicated data on {node}: {unavailable.explanation}"
        elif missing := disks_missing_on_owner(cluster, vmid):
            cause = f"{owner} does not have {', '.join(missing)}, so {node} may have the last copy"
            reason, advice = f"cannot rename the disks of guest {vmid}: {cause}", f"see {PROGRAM} replication.status"
            if set(present) - set(missing):
                yield vmid, f"{reason}; remove that disk from the guest's configuration, or {advice}"
            # Without a job, nothing overwrites the disks of a guest that HA has moved away from them.
            elif vmid in replicated and any(pool.has_changed(name) is not False for name in present):
                yield vmid, f"{reason}; {advice}"


def unchecked_restored_guests(
    cluster: Cluster, node: str, selector: str, volumes: Sequence[SalvagedVolume]
) -> Iterator[tuple[int, str]]:
    """Yield the restored guests that may have old volumes on *node*, but none among *volumes*, with the reason."""
    salvaged = {volume.vmid for volume in volumes}
    for old in _old_volumes(cluster, node, selector):
        if old.unknown:
            yield old.vmid, f"cannot check guest {old.vmid} for old disks: {old.evidence[-1]}"
        elif old.to_salvage and old.vmid not in salvaged:
            cause = "the guest's node lacks its disks, so these may be the last copy"
            yield old.vmid, f"cannot rename the old disks of guest {old.vmid} on {node}: {cause}"
