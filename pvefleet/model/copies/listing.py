"""List every copy of one guest. A node or a backup storage that was not read contributes none."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, replace

from pvefleet.core.storage.types import Backend, backend_of
from pvefleet.facts.backup.backups import RestorePoint
from pvefleet.facts.guests.configs import GUEST_CONFIGS
from pvefleet.facts.guests.owed_starts import OWED_STARTS
from pvefleet.facts.guests.replication import REPLICATION, REPLICATION_CONFIG
from pvefleet.facts.storage.local_volumes import LOCAL_VOLUMES
from pvefleet.facts.storage.zfs import ZFS
from pvefleet.model.cluster import Cluster
from pvefleet.model.copies.copy import NOT_MATCHED, Copy, CopyKind
from pvefleet.model.copies.old_volumes import old_volumes, volume_name
from pvefleet.model.copies.zfs import MAX_COUNTER, LocalDisk, copies_in_pool
from pvefleet.model.guests import owed
from pvefleet.model.guests.identity import creation_time
from pvefleet.model.maybe import Maybe
from pvefleet.model.replicas.target_only import may_have_run_on, pool_of, target_only_data
from pvefleet.model.replicas.unsalvaged import job_to
from pvefleet.model.replicas.volumes import dataset_of, disk_volumes, local_disks

COPY_READS = (GUEST_CONFIGS, REPLICATION, REPLICATION_CONFIG, ZFS, LOCAL_VOLUMES, OWED_STARTS)
_SALVAGED = re.compile(r"salvage-(?P<number>[0-9]+)-vm-(?P<vmid>[0-9]+)-disk-")
_SALVAGE_PREFIX = re.compile(r":salvage-[0-9]+-")


@dataclass(frozen=True, slots=True)
class _Disks:
    vmid: int
    created: int
    disks: tuple[LocalDisk, ...]
    others: Mapping[str, str]
    """The volume ID of each local disk that is not on ZFS, by option."""


def guest_copies(cluster: Cluster, vmid: int, backups: Iterable[RestorePoint] = ()) -> tuple[Copy, ...]:
    """Return the attached disks, and then the copies on the nodes and the *backups*, the best first."""
    view, found = cluster.replication, [backup_copy(point) for point in backups]
    conf, storages, owner = view.configs.get(vmid), view.storages.or_none, view.node_of(vmid)
    if conf is None or storages is None:
        return tuple(found)
    volumes = [volume for volume in local_disks(conf, storages) if not volume.key.startswith("unused")]
    on_zfs = (volume for volume in volumes if volume.replicable)
    guest = _Disks(
        vmid,
        creation_time(conf),
        tuple(LocalDisk(volume.key, dataset_of(volume.name, storages), volume=volume.name) for volume in on_zfs),
        {volume.key: volume.name for volume in volumes if not volume.replicable},
    )
    for node in cluster.inside_nodes:
        found += _on_node(cluster, guest, node.name) if node.responded else ()
    pool = pool_of(cluster, owner) if guest.disks else None
    absent = (disk for disk in guest.disks if pool and disk.dataset not in pool.datasets)
    missing = tuple(disk.key for disk in absent if pool and not pool.unavailable((disk.dataset,)))
    problem = f"disk {', '.join(missing)} is missing" if missing else ""
    if volumes and not cluster.responding_node(owner):
        problem = f"{owner} is unreachable"
    attached = Copy(problem, None, CopyKind.ATTACHED, owner, tuple(disk_volumes(conf)), missing, Maybe(not missing))
    return attached, *sorted(found, key=lambda copy: copy.rank)


def spare_copies(cluster: Cluster, vmid: int) -> list[Copy]:
    """Return the :func:`guest_copies` without the attached disks."""
    return [copy for copy in guest_copies(cluster, vmid) if copy.kind is not CopyKind.ATTACHED]


def backup_copy(point: RestorePoint) -> Copy:
    """Return a backup as a copy."""
    problem = "" if point.is_usable else "its key is missing, or it has failed its verification"
    return Copy(problem, point.taken, CopyKind.BACKUP, volumes=(point.volid,))


def _on_node(cluster: Cluster, guest: _Disks, node: str) -> Iterator[Copy]:
    view, departure = cluster.replication, owed.departures(cluster).get((guest.vmid, node))
    pool, job, owner = pool_of(cluster, node), job_to(view, guest.vmid, node), view.node_of(guest.vmid)
    may_have_run = job is None or may_have_run_on(view, job, node)
    if guest.others:
        yield from _beside_zfs(cluster, guest, node, departure)
    if pool is None or not guest.disks:
        return
    for copy in copies_in_pool(guest, pool, now=view.clock, may_have_run=may_have_run, departure=departure):
        if not copy.volumes or (node == owner and copy.kind is not CopyKind.SALVAGED):
            continue
        if copy.kind is CopyKind.REPLICA:
            data = target_only_data(cluster, job.id if job else f"{guest.vmid}-0", source=owner, target=node)
            copy = replace(copy, is_unique=Maybe.UNKNOWN if data is None else Maybe(bool(data)))
        if others := tuple(guest.others):
            copy = replace(copy, missing=(*copy.missing, *others), problem=f"disk {', '.join(others)} is not on ZFS")
        yield copy


def _beside_zfs(cluster: Cluster, guest: _Disks, node: str, departure: owed.Departure | None) -> Iterator[Copy]:
    """Yield the recorded old volumes on other storage than ZFS, and then the salvaged logical volumes, newest first."""
    old, volumes = old_volumes(cluster, guest.vmid, node), list(guest.others.values())
    zfs_names = {disk.dataset.rpartition("/")[2] for disk in guest.disks}
    salvaged: dict[int, list[str]] = {}
    for storage in dict.fromkeys(volume.partition(":")[0] for volume in volumes):
        for name in sorted(cluster.node(node).volumes_on(storage).or_else(())):
            if (match := _SALVAGED.match(name)) and int(match["vmid"]) == guest.vmid:
                salvaged.setdefault(int(match["number"]), []).append(f"{storage}:{name}")
    in_place = [volume for volume in (*old.to_salvage, *old.kept) if volume_name(volume) not in zfs_names]
    failed_at = departure.at if departure else 0
    sets = [(CopyKind.SALVAGED, number, salvaged[number]) for number in sorted(salvaged, reverse=True)]
    if in_place:
        # Once the old disks are salvaged, a volume with an old name comes from a new transfer.
        sets.insert(0, (CopyKind.FORMER_OWNER, failed_at if max(salvaged, default=0) < failed_at else 0, in_place))
    for kind, time, present in sets:
        is_recorded = time >= failed_at > 0
        names = {_SALVAGE_PREFIX.sub(":", volume): volume for volume in present}
        # A later set comes from a failover, which has given the disks their present names.
        wanted = departure.old_volumes(guest.others) if departure and time == failed_at else volumes
        absent = (key for key, volume in zip(guest.others, wanted or volumes, strict=True) if volume not in names)
        missing = (*absent, *(disk.key for disk in guest.disks))
        copy = Copy(kind=kind, node=node, volumes=tuple(present), missing=missing, is_unique=Maybe.YES)
        copy = replace(copy, time=time if time > MAX_COUNTER else None, is_recorded=is_recorded)
        if not is_recorded:
            yield replace(copy, problem="no record shows which disks of the guest these are")
        elif missing or wanted is None:
            yield replace(copy, problem=NOT_MATCHED)
        elif not all(_is_thin(cluster, volume) for volume in volumes):
            yield replace(copy, problem="only disks on ZFS or LVM-thin can be saved in a snapshot")
        else:
            yield replace(copy, volumes=tuple(names[volume] for volume in wanted), attached_as=tuple(volumes))


def _is_thin(cluster: Cluster, volume: str) -> bool:
    storage = cluster.storages.value.get(volume.partition(":")[0])
    return storage is not None and backend_of(storage) is Backend.LVM_THIN
