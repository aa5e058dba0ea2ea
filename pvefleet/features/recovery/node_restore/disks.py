"""Decide whether the disks of a held guest are verified: they exist, and the guest has no newer data elsewhere."""

from __future__ import annotations

from collections.abc import Collection, Sequence

from parsers.storage_cfg import Storage
from pvefleet.core.storage.types import is_local_zfs, type_of
from pvefleet.facts.guests.held import HeldGuest
from pvefleet.features.guests.comparison.model import Comparison
from pvefleet.features.guests.comparison.staleness import HOLDER, is_from_rebuild
from pvefleet.features.recovery.sources.node_restore import HELD_VOLUMES
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests.guest import Guest
from pvefleet.model.node import ClusterNode
from pvefleet.model.replicas.target_only import Pool, describe_writes, pool_of, unavailable_for_guest
from pvefleet.model.replicas.volumes import dataset_of, disk_volumes


def is_releasable(held: HeldGuest) -> bool:
    """Check that no restore of the guest can have failed halfway. A finished one has released it at least partly."""
    return held.by == HOLDER or held.released


def disk_problem(cluster: Cluster, node: ClusterNode, vmid: int, comparison: Comparison) -> str:
    """Return why the guest of *node* must stay held, or an empty string. See also :func:`open_doubt`."""
    held = node.held_guests.value.get(vmid)
    if held and held.site:
        return f"it is held for cluster {held.site}, which may be running it; guest.start checks that and releases it"
    if held and not is_releasable(held):
        return f"{held.by} has not released it, so its disks may be incomplete"
    conf = node.own_configs.or_else({}).get(vmid)
    if conf is None:
        return f"its configuration could not be read on {node.name}"
    if lock := conf.get("lock"):
        return f"it is locked ({lock})"
    problems = (_volume_problem(cluster, node, vmid, volume) for volume in disk_volumes(conf))
    return next(filter(None, problems), "") or next((found.description for found in comparison.of(vmid)), "")


def open_doubt(cluster: Cluster, vmid: int, comparison: Comparison, accepted: Collection[str]) -> str:
    """Return what may hide newer data of the guest, unless its subject is *accepted*.

    Only a configuration from a backup depends on that. A running cluster knows where its guests' disks are.
    """
    doubts = comparison.doubts if is_from_rebuild(cluster, vmid) else ()
    return next((doubt.reason for doubt in doubts if doubt.subject not in accepted), "")


def are_all_lost(cluster: Cluster, guest: Guest) -> bool:
    """Check that the storages of the guest's node are available, and have none of the guest's disks."""
    visible, storages = cluster.node(guest.node)[HELD_VOLUMES].or_none, cluster.storages.value
    volumes = [volume for volume in disk_volumes(guest.conf) if not volume.startswith("/")] if guest.conf else []

    def is_lost(volume: str) -> bool:
        name = volume.partition(":")[0]
        return visible is not None and name in storages and volume not in visible.by_storage.get(name, (volume,))

    return bool(volumes) and all(map(is_lost, volumes)) and not unavailable_for_guest(cluster, guest.node, guest.vmid)


def _volume_problem(cluster: Cluster, node: ClusterNode, vmid: int, volume: str) -> str:
    visible = node[HELD_VOLUMES].or_none
    if visible is None or not node.defined_storages.is_read or not node.replication_jobs.is_read:
        return f"the storages of {node.name} could not be read"
    if volume.startswith("/"):
        return "" if volume in visible.paths else f"{volume} is missing or empty on {node.name}"
    storages, name = {storage.id: storage for storage in node.defined_storages.value}, volume.partition(":")[0]
    if name not in visible.by_storage or name not in storages:
        return f"storage {name} is not available on {node.name}"
    if volume not in visible.by_storage[name]:
        return f"{volume} does not exist on {node.name}{_mount_caveat(storages[name])}"
    if not is_local_zfs(storages[name]):
        return ""
    targets = [
        job.target for job in node.replication_jobs.value.jobs if job.guest == vmid and job.target != node.pve_name
    ]
    problem = _replica_problem(cluster, node, dataset_of(volume, storages), targets, storages[name].nodes or ())
    return f"{volume} may be an outdated replica: {problem}" if problem else ""


def _mount_caveat(storage: Storage) -> str:
    """Without ``is_mountpoint``, Proxmox VE lists the empty directory under an unmounted disk, and reports no error."""
    is_unchecked = (storage.get("is_mountpoint") or "no").lower() in ("0", "no", "off", "false")
    if "path" in type_of(storage).location_options and is_unchecked:
        return f", or the file system of {storage.get('path')} is not mounted"
    return ""


def _replica_problem(
    cluster: Cluster, node: ClusterNode, dataset: str, targets: Sequence[str], storage_nodes: Collection[str]
) -> str:
    """Compare a ZFS volume with its copies. The guest may have moved to another node after the backup was made."""
    own = pool_of(cluster, node.name)
    if own is None or dataset not in own.datasets:
        return f"the ZFS pools of {node.name} could not be read"
    snapshots = own.snapshots.get(dataset, ())
    was_replicated = any(snapshot.name.startswith("__replicate_") for snapshot in snapshots)
    if not (targets or was_replicated):
        return ""
    members = {member.name: member for member in cluster.quorate_nodes}
    names = cluster.names
    receivers = [names.in_inventory(name) for name in targets]
    required = receivers or [peer.name for peer in cluster.membership.peers]
    has_copy = False
    for name in sorted({*required, *members} - {node.name}):
        pool = pool_of(cluster, name) if name in members else None
        if pool is None:
            has_no_zfs = name in members and members[name].lacks_zfs
            if name in receivers or (name in required and not has_no_zfs):
                return f"the copy on {name} cannot be compared yet"
        elif unavailable := pool.unavailable((dataset,)):
            has_storage = not storage_nodes or members[name].pve_name in storage_nodes
            if name in receivers or (name in required and has_storage):
                return f"the copy on {name} cannot be compared, because {unavailable.explanation}"
        elif dataset in pool.datasets:
            if pool.has_changed(dataset) is None:
                return f"the copy on {name} has {describe_writes(pool.datasets[dataset].written, may_be_harmless=True)}"
            if _has_other_data(pool, own, dataset):
                return f"{name} has data that it lacks"
            has_copy = True
    if has_copy or not was_replicated or own.has_changed(dataset):
        return ""
    if own.has_changed(dataset) is None:
        writes = describe_writes(own.datasets[dataset].written, may_be_harmless=True)
        return f"it has {writes}, and no other copy is left"
    return "it is unchanged since its last replication, and no other copy is left"


def _has_other_data(pool: Pool, own: Pool, dataset: str) -> bool:
    latest = {snapshot.guid for snapshot in pool.snapshots.get(dataset, ())[-1:]}
    return pool.has_changed(dataset) or latest.isdisjoint(snapshot.guid for snapshot in own.snapshots.get(dataset, ()))
