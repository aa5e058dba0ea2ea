"""List every copy of one guest. A node or a backup storage that was not read contributes none."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace
from itertools import islice

from parsers.storage_cfg import Storage
from pvefleet.core.storage.types import Backend, backend_of, is_local_zfs
from pvefleet.facts.backup.backups import RestorePoint
from pvefleet.facts.guests.configs import GUEST_CONFIGS
from pvefleet.facts.guests.owed_starts import OWED_STARTS
from pvefleet.facts.guests.replication import REPLICATION, REPLICATION_CONFIG
from pvefleet.facts.storage.local_volumes import LOCAL_VOLUMES
from pvefleet.facts.storage.zfs import ZFS
from pvefleet.model.cluster import Cluster
from pvefleet.model.copies.copy import NOT_DUPLICATED, NOT_MATCHED, Copy, CopyKind, best_copy
from pvefleet.model.copies.old_volumes import has_volume, old_volumes
from pvefleet.model.copies.zfs import MAX_COUNTER, LocalDisk, copies_in_pool
from pvefleet.model.guests import owed
from pvefleet.model.guests.identity import creation_time
from pvefleet.model.maybe import Maybe
from pvefleet.model.replicas.target_only import may_have_run_on, pool_of, target_only_data
from pvefleet.model.replicas.unsalvaged import job_to
from pvefleet.model.replicas.volumes import dataset_of, disk_volumes, local_disks, refers_to

COPY_READS = (GUEST_CONFIGS, REPLICATION, REPLICATION_CONFIG, ZFS, LOCAL_VOLUMES, OWED_STARTS)
_SALVAGED = re.compile(r"salvage-(?P<number>[0-9]+)-vm-(?P<vmid>[0-9]+)-disk-")
_OWN_NAME = re.compile(r"(?:salvage-[0-9]+-)?(vm|subvol)-[0-9]+-[^/]+?(?=(?:\.(?:raw|qcow2|vmdk|subvol))?$)")
_SALVAGE_PREFIX = re.compile(r":salvage-[0-9]+-")


@dataclass(frozen=True, slots=True)
class _Disks:
    vmid: int
    created: int
    disks: tuple[LocalDisk, ...]
    others: Mapping[str, str]
    """The volume ID of each local disk that is not on ZFS, by option."""
    is_former: bool = False
    """These are the volumes from before a restore has put the disks on another storage."""

    @property
    def volumes(self) -> dict[str, str]:
        return {**{disk.key: disk.volume for disk in self.disks}, **self.others}


def _disks_of(vmid: int, created: int, volumes: Mapping[str, str], storages: Mapping[str, Storage]) -> _Disks:
    disks, others = [], {}
    for key, volume in volumes.items():
        storage = storages.get(volume.partition(":")[0])
        if storage and is_local_zfs(storage):
            disks.append(LocalDisk(key, dataset_of(volume, storages), volume=volume))
        else:
            others[key] = volume
    return _Disks(vmid, created, tuple(disks), others)


def guest_copies(cluster: Cluster, vmid: int) -> tuple[Copy, ...]:
    """Return the attached disks, and then the copies on the nodes, the best first. See also :func:`backup_copy`."""
    view, found = cluster.replication, list[Copy]()
    conf, storages, owner = view.configs.get(vmid), view.storages.or_none, view.node_of(vmid)
    if conf is None or storages is None:
        return ()
    volumes = {disk.key: disk.name for disk in local_disks(conf, storages) if not disk.key.startswith("unused")}
    guest = _disks_of(vmid, creation_time(conf), volumes, storages)
    pool = pool_of(cluster, owner) if guest.disks else None
    absent = (disk for disk in guest.disks if pool and disk.dataset not in pool.datasets)
    missing = tuple(disk.key for disk in absent if pool and not pool.unavailable((disk.dataset,)))
    if cluster.responding_node(owner):
        missing += tuple(key for key, volume in guest.others.items() if has_volume(cluster, owner, volume) is False)
    # HA can return a guest to a former owner that has its disks only under other names.
    departures = owed.all_departures(cluster) if missing else owed.departures(cluster)
    for node in (node.name for node in cluster.inside_nodes if node.responded):
        found += _on_node(cluster, guest, node, departures.get((vmid, node)))
    problem = f"disk {', '.join(missing)} is missing" if missing else ""
    if volumes and not cluster.responding_node(owner):
        problem = f"{owner} is unreachable"
    attached = Copy(problem, None, CopyKind.ATTACHED, owner, tuple(disk_volumes(conf)), missing, Maybe(not missing))
    return attached, *sorted(found, key=lambda copy: copy.rank)


def spare_copies(cluster: Cluster, vmid: int) -> list[Copy]:
    """Return the :func:`guest_copies` without the attached disks."""
    return [copy for copy in guest_copies(cluster, vmid) if copy.kind is not CopyKind.ATTACHED]


def best_replica(cluster: Cluster, vmid: int, *, except_on: str) -> Copy | None:
    """Return the best copy that a guest can switch to while its node is running."""
    return best_copy(copy for copy in spare_copies(cluster, vmid) if copy.is_like_replica and copy.node != except_on)


def copy_to_duplicate(cluster: Cluster, vmid: int) -> Copy | None:
    """Return the old disks that would be the guest's best copy if their duplicates existed."""
    candidates = (copy for copy in spare_copies(cluster, vmid) if copy.problem in ("", NOT_DUPLICATED))
    return next((copy for copy in islice(candidates, 1) if copy.problem), None)


def backup_copy(point: RestorePoint) -> Copy:
    """Return a backup as a copy."""
    problem = "" if point.is_usable else "its key is missing, or it has failed its verification"
    return Copy(problem, point.taken, CopyKind.BACKUP, volumes=(point.volid,))


def _on_node(cluster: Cluster, guest: _Disks, node: str, departure: owed.Departure | None) -> list[Copy]:
    copies, storages = _copies_of(cluster, guest, node, departure), cluster.replication.storages.value
    if departure and departure.has_moved(guest.volumes):
        volumes = {key: departure.disks.get(key, volume) for key, volume in guest.volumes.items()}
        former = replace(_disks_of(guest.vmid, guest.created, volumes, storages), is_former=True)
        old = [copy for copy in _copies_of(cluster, former, node, departure) if copy.has_own_writes]
        listed = {volume for copy in old for volume in copy.volumes}
        copies = [*old, *(copy for copy in copies if listed.isdisjoint(copy.volumes))]
    return [_with_reattached(copy, guest.volumes) if copy.attached_as else copy for copy in copies]


def _with_reattached(copy: Copy, present: Mapping[str, str]) -> Copy:
    changes = ((key, present[key], volume) for key, volume in copy.attached_as if volume != present[key])
    return replace(copy, reattached=tuple(changes))


def _copies_of(cluster: Cluster, guest: _Disks, node: str, departure: owed.Departure | None) -> list[Copy]:
    """Return the copies of these disks on *node*. A guest's old disks on ZFS and on LVM-thin are one copy."""
    on_zfs = list(_on_zfs(cluster, guest, node, departure)) if guest.disks else []
    others = list(_beside_zfs(cluster, guest, node, departure)) if guest.others else []
    if not (guest.disks and guest.others):
        return [*others, *on_zfs]
    found, first, second = [], best_copy(copy for copy in on_zfs if copy.has_own_writes), best_copy(others)
    # An unfinished failover dates the disks that it has saved one second later.
    if first and second and abs((first.time or 0) - (second.time or 0)) <= 1:
        volumes, attached = first.volumes + second.volumes, first.attached_as + second.attached_as
        newer = min(first, second, key=lambda copy: copy.rank)
        found.append(replace(newer, volumes=volumes, attached_as=attached, duplicates=second.duplicates))
        on_zfs.remove(first)
        others.remove(second)
    zfs_keys, not_on_zfs = [disk.key for disk in guest.disks], f"disk {', '.join(guest.others)} is not on ZFS"
    found += (replace(part, missing=(*part.missing, *zfs_keys), problem=part.problem or NOT_MATCHED) for part in others)
    found += (replace(part, missing=(*part.missing, *guest.others), problem=not_on_zfs) for part in on_zfs)
    return found


def _on_zfs(cluster: Cluster, guest: _Disks, node: str, departure: owed.Departure | None) -> Iterator[Copy]:
    view, pool = cluster.replication, pool_of(cluster, node)
    job, owner = job_to(view, guest.vmid, node), view.node_of(guest.vmid)
    may_have_run = job is None or may_have_run_on(view, job, node)
    if pool is None:
        return
    for copy in copies_in_pool(guest, pool, now=view.clock, may_have_run=may_have_run, departure=departure):
        if not copy.volumes or (node == owner and copy.kind is not CopyKind.SALVAGED and not guest.is_former):
            continue
        if copy.kind is CopyKind.REPLICA:
            data = target_only_data(cluster, job.id if job else f"{guest.vmid}-0", source=owner, target=node)
            yield replace(copy, is_unique=Maybe.UNKNOWN if data is None else Maybe(bool(data)))
        else:
            yield replace(copy, attached_as=tuple((disk.key, disk.volume) for disk in guest.disks))


def _beside_zfs(cluster: Cluster, guest: _Disks, node: str, departure: owed.Departure | None) -> Iterator[Copy]:
    """Yield the recorded old volumes on other storage than ZFS, and then the salvaged logical volumes, newest first."""
    old, volumes = old_volumes(cluster, guest.vmid, node), list(guest.others.values())
    used = dict.fromkeys(volume.partition(":")[0] for volume in volumes)
    salvaged: dict[int, list[str]] = {}
    for storage in used:
        for name in sorted(cluster.node(node).volumes_on(storage).or_else(())):
            if (match := _SALVAGED.match(name)) and int(match["vmid"]) == guest.vmid:
                salvaged.setdefault(int(match["number"]), []).append(f"{storage}:{name}")
    left = (*old.to_salvage, *old.kept)
    if departure and node == cluster.reported_owner(guest.vmid):
        conf, untouched = cluster.replication.configs[guest.vmid], owed.untouched_volumes(cluster, guest.vmid, node)
        existing = (name for name in departure.volumes if has_volume(cluster, node, name))
        left = tuple(name for name in existing if name in untouched or not refers_to(conf, name))
    in_place = [volume for volume in left if volume.partition(":")[0] in used]
    failed_at = departure.at if departure else 0
    if departure and max(salvaged, default=0) >= failed_at > 0:
        # A salvage does not rename files, which belong to the same copy.
        files = [volume for volume in departure.disks.values() if "/" in volume and has_volume(cluster, node, volume)]
        salvaged = {time: [*names, *files] if time >= failed_at else names for time, names in salvaged.items()}
        in_place = [volume for volume in in_place if volume not in files]
    sets = [(CopyKind.SALVAGED, number, salvaged[number]) for number in sorted(salvaged, reverse=True)]
    if in_place:
        # Once the old disks are salvaged, a volume with an old name comes from a new transfer.
        sets.insert(0, (CopyKind.FORMER_OWNER, failed_at if max(salvaged, default=0) < failed_at else 0, in_place))
    for kind, time, present in sets:
        is_recorded = time >= failed_at > 0
        names = {_SALVAGE_PREFIX.sub(":", volume): volume for volume in present}
        # A later set comes from a failover, which has given the disks their present names.
        wanted = departure.old_volumes(guest.others) if departure and time == failed_at else volumes
        missing = tuple(key for key, volume in zip(guest.others, wanted or volumes, strict=True) if volume not in names)
        copy = Copy(kind=kind, node=node, volumes=tuple(present), missing=missing, is_unique=Maybe.YES)
        copy = replace(copy, time=time if time > MAX_COUNTER else None, is_recorded=is_recorded)
        if not is_recorded:
            yield replace(copy, problem="no record shows which disks of the guest these are")
        elif missing or wanted is None:
            yield replace(copy, problem=NOT_MATCHED)
        else:
            sources = dict(zip(guest.others, (names[volume] for volume in wanted), strict=True))
            yield _startable(cluster, guest, copy, sources, failed_at)


def _startable(cluster: Cluster, guest: _Disks, copy: Copy, sources: Mapping[str, str], failed_at: int) -> Copy:
    """Return a complete *copy* with the volumes of its options. Only LVM-thin can save a volume in a snapshot."""
    storages, duplicates = cluster.storages.value, {}
    for number, (key, source) in enumerate(sources.items()):
        if backend_of(storages[source.partition(":")[0]]) is not Backend.LVM_THIN:
            # The Btrfs plugin finds the snapshots of a volume only if its name ends with a number.
            duplicates[key] = _OWN_NAME.sub(rf"\1-{guest.vmid}-disk-{failed_at}{number:02}", source)
    is_ready = all(has_volume(cluster, copy.node, volume) for volume in duplicates.values())
    return replace(
        copy,
        problem="" if is_ready else NOT_DUPLICATED,
        volumes=tuple({**sources, **duplicates}.values()) if is_ready else copy.volumes,
        attached_as=tuple({**guest.others, **duplicates}.items()),
        duplicates=tuple((sources[key], volume) for key, volume in duplicates.items()),
    )
