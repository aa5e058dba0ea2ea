"""The volumes of a migrating guest: which of them block the migration, and how the others are sent.

This is part of :mod:`.guests.placement.node_fit`. Local disks are migrated from any storage, unless they are
tied to their node by a host path or based on another guest's disk. Volumes that only a snapshot or a pending change
refers to must be migrated too.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field, replace
from functools import lru_cache

from parsers.guest_conf import GuestConf, Options
from parsers.storage_cfg import Storage
from pvefleet.core.advice import Fix, manual_step, native_step
from pvefleet.core.program import PROGRAM
from pvefleet.core.storage.operations import can_export, can_migrate_from, migration_keeps_snapshots, why_not_importable
from pvefleet.core.storage.types import is_local, is_local_zfs
from pvefleet.features.guests.placement.fit import Doubt, Need, Obstacle
from pvefleet.features.guests.placement.storage_fit import NodeStorages
from pvefleet.features.guests.placement.storage_map import SAME_STORAGES, StorageMap
from pvefleet.features.guests.placement.target_node import TargetNode
from pvefleet.model.replicas.volumes import FALSE_VALUES, bytes_of, dataset_of, split_properties

_DRIVE = re.compile(r"(?:(?:ide|sata|scsi|virtio|mp|unused)[0-9]+|efidisk0|tpmstate0|rootfs|vmstate)")
_BASE = re.compile(r":(?:[0-9]+/)?((?:base|basevol)-[0-9]+-[^/]+)/")
"""The template's base volume, which precedes a linked clone's own volume in its name."""
_OWNER = re.compile(r"(?:vm|base|subvol|basevol)-([0-9]+)-")
_CLOUD_INIT = re.compile(r"vm-[0-9]+-cloudinit")
_NEW_VOLUME = re.compile(r"[0-9]+(?:\.[0-9]+)?")


@dataclass(frozen=True, slots=True)
class MigratingGuest:
    """A guest that is to be migrated, the replication job that leads to its target, and its linked clones."""

    vmid: int
    type: str
    conf: GuestConf
    running: bool
    job: str = ""
    clones: tuple[int, ...] = ()
    storage_map: StorageMap = SAME_STORAGES


@dataclass(slots=True)
class _Volume:
    """A volume, combined from all references to it in a configuration.

    Attributes:
        key: the first option that refers to the volume.
        is_cdrom: every reference is a CD-ROM.
        shared, replicated: at least one reference has this property.
        attached: the current configuration refers to it, and not only a snapshot or a pending change.
        is_ram_state: the volume holds a RAM state.
        snapshots: the snapshots that refer to it.
    """

    name: str
    key: str
    is_cdrom: bool = True
    shared: bool = False
    replicated: bool = False
    attached: bool = False
    is_ram_state: bool = False
    snapshots: list[str] = field(default_factory=list)
    size: str = ""

    def obstacle(self, why: str, need: Need) -> Obstacle | None:
        """Return the obstacle, or None if *why* is empty. If only snapshots refer to the volume, they are the cause."""
        if not why:
            return None
        return Obstacle(why, Need.SNAPSHOT if self.snapshots and not self.attached else need, (self.key,))


@dataclass(frozen=True, slots=True)
class CopiedVolume:
    """A local volume that a migration copies.

    Attributes:
        storages: its storage on the source and on the target.
        size: its configured size in bytes. None for a volume that has none, such as an unused disk.
        dataset: its ZFS dataset if it is copied with ``zfs send``, and otherwise empty.
        is_replicated: the replication job to the target copies it.
    """

    storages: tuple[Storage, Storage]
    size: int | None
    dataset: str
    is_replicated: bool


def volume_reasons(
    guest: MigratingGuest, route: tuple[NodeStorages, NodeStorages], target: TargetNode
) -> Iterator[Obstacle | Doubt]:
    """Yield the volumes for which ``qm migrate`` or ``pct migrate`` would refuse the guest.

    *route* has the storages of the source and of the target.
    """
    for _, name in guest.storage_map.pairs:
        if name not in route[1].defined:
            yield Obstacle(f"target storage {name} is not defined", Need.STORAGE, (name,), _choose_storage(target.name))
        elif unusable := route[1].obstacle("the new disk", name, "rootdir" if guest.type == "lxc" else "images"):
            yield unusable
    for volume in _volumes(guest.conf):
        if obstacle := _obstacle(guest, volume, route, target):
            yield obstacle
        elif target.storages is None and volume.name.partition(":")[0] in route[0].defined:
            yield Doubt(target.name, "pvesm status")


def cloned_from(conf: GuestConf) -> frozenset[int]:
    """Return the templates of which the guest's disks are linked clones."""
    found = (_BASE.search(value) for key, value in conf.options if _is_drive(key))
    return frozenset(int(base[1].split("-")[1]) for base in found if base)


def copied_volumes(guest: MigratingGuest, storages: Mapping[str, Storage]) -> Iterator[CopiedVolume]:
    """Yield the guest's volumes on local storage."""
    for volume in _volumes(guest.conf):
        storage_id, _, own_name = volume.name.partition(":")
        storage = storages.get(storage_id)
        if storage is None or not is_local(storage) or own_name.startswith("iso/") or _NEW_VOLUME.fullmatch(own_name):
            continue
        is_replicated = is_local_zfs(storage) and bool(guest.job) and volume.replicated and not volume.is_cdrom
        is_sent = is_replicated or (is_local_zfs(storage) and not _is_mirrored(guest, volume))
        size = bytes_of(volume.size) or (0 if volume.is_cdrom else None)
        target = storages.get(guest.storage_map.target_of(storage_id, storages), storage)
        yield CopiedVolume((storage, target), size, dataset_of(volume.name, storages) if is_sent else "", is_replicated)


def _is_mirrored(guest: MigratingGuest, volume: _Volume) -> bool:
    """Check whether QEMU copies the volume while the VM runs. The storage exports all other volumes."""
    is_drive = volume.attached and not (volume.is_cdrom or volume.key.startswith(("tpmstate", "unused")))
    return guest.type == "qemu" and guest.running and is_drive


def fully_copied_disks(conf: GuestConf, storages: Mapping[str, Storage]) -> Iterator[tuple[str, int]]:
    """Yield the storage and the maximum size in bytes of each local disk on a file or LVM storage."""
    for key, value in conf.options:
        first, properties = split_properties(value)
        storage = storages.get(first.partition(":")[0])
        if not _is_drive(key) or storage is None or not is_local(storage) or is_local_zfs(storage):
            continue
        if properties.get("media") != "cdrom":
            yield storage.id, bytes_of(properties.get("size", "")) or 0


def _volumes(conf: GuestConf) -> Iterator[_Volume]:
    """Return each volume that any section of the configuration refers to, once."""
    found: dict[str, _Volume] = {}
    _add(found, conf.options, attached=True)
    _add(found, conf.pending)
    for snapshot in conf.snapshots:
        _add(found, snapshot.options, snapshot=snapshot.name)
    return iter(found.values())


def _add(found: dict[str, _Volume], options: Options, *, attached: bool = False, snapshot: str = "") -> None:
    for key, value in options:
        if not _is_drive(key):
            continue
        first, properties = split_properties(value)
        name = first.removeprefix("volume=").removeprefix("file=")
        volume = found.setdefault(name, _Volume(name, f"{key} of snapshot {snapshot}" if snapshot else key))
        volume.is_cdrom &= properties.get("media") == "cdrom"
        volume.shared |= properties.get("shared", "0").lower() not in FALSE_VALUES
        volume.replicated |= properties.get("replicate", "1").lower() not in FALSE_VALUES
        volume.size = volume.size or properties.get("size", "")
        volume.attached |= attached
        volume.is_ram_state |= key == "vmstate"
        if snapshot:
            volume.snapshots.append(snapshot)


@lru_cache(maxsize=1024)
def _is_drive(key: str) -> bool:
    return _DRIVE.fullmatch(key) is not None


def _obstacle(
    guest: MigratingGuest, volume: _Volume, route: tuple[NodeStorages, NodeStorages], target: TargetNode
) -> Obstacle | None:
    """Return why a volume blocks the migration, or None if it does not."""
    key, name = volume.key, volume.name
    eject = f"; eject it: qm set {guest.vmid} --{key} none,media=cdrom" if volume.attached else ""
    if name.startswith("/"):
        bound = not volume.shared and (guest.type == "qemu" or volume.attached)
        if bound:
            return volume.obstacle(f"{key} uses the host path {name}", Need.HOST_PATH)
        return volume.obstacle(_replication_obstacle(guest, volume, name), Need.OTHER)
    if name == "cdrom":
        return volume.obstacle(f"{key} uses the disc in the host's CD/DVD drive{eject}", Need.MEDIUM)
    storage_id, _, own_name = name.partition(":")
    # A pending mount point has only its size until the container's next start creates the volume.
    if not own_name or _NEW_VOLUME.fullmatch(own_name):
        return None
    target_id = guest.storage_map.target_of(storage_id, route[0].defined)
    if target_id != storage_id and target_id not in route[1].defined:
        return None  # Reported once for the guest.
    content = _content_type(guest, volume)
    # A VM may leave a storage that no longer allows its disks.
    source_content = "" if guest.type == "qemu" and target_id != storage_id else content
    for unusable in (route[0].obstacle(key, storage_id, source_content), route[1].obstacle(key, target_id, content)):
        if unusable:
            is_medium = volume.is_cdrom and not _CLOUD_INIT.search(name)
            return volume.obstacle(unusable.why + eject, Need.MEDIUM) if is_medium else unusable
    storage = route[0].defined[storage_id]
    if target.storages is not None and target_id not in target.storages:
        verb = "is on" if target_id == storage_id else "would move to"
        why = f"{key} {verb} storage {target_id}, which is not active on {target.name}"
        return Obstacle(why, Need.STORAGE, (target_id,))
    if not is_local(storage):
        return None
    if volume.is_cdrom and not _CLOUD_INIT.search(name):
        return volume.obstacle(f"{key} holds an ISO image on local storage, which blocks migration{eject}", Need.MEDIUM)
    if ":iso/" in name:
        fix = (
            manual_step(f"Detach {key} from VM {guest.vmid}, or attach the image from shared storage instead"),
            native_step(f"Show the drive on {route[0].node}", f"qm config {guest.vmid}", node=route[0].node),
        )
        return Obstacle(f"{key} is a local ISO image, which the VM does not own", Need.LOCAL_DISK, (key,), fix)
    if unwritable := target.write_obstacle(target_id):
        return unwritable
    if why := _local_obstacle(guest, volume, storage):
        return volume.obstacle(why, Need.LOCAL_DISK)
    if volume.is_cdrom or volume.is_ram_state:
        volume = replace(volume, snapshots=[])
    need = Need.SNAPSHOT if volume.snapshots else Need.LOCAL_DISK
    why = _snapshot_obstacle(guest, volume, storage, target.name)
    if why or target_id == storage_id or _is_mirrored(guest, volume):
        return volume.obstacle(why, need)
    if why := why_not_importable(name, storage, route[1].defined[target_id], has_snapshots=bool(volume.snapshots)):
        why = f"cannot copy disk {key}: {why}; only the regular disks of a running VM are converted"
        return Obstacle(why, Need.LOCAL_DISK, (key,), _choose_storage(target.name))
    return None


def _choose_storage(node: str) -> Fix:
    return (
        manual_step("Choose a --target-storage of the same type as the guest's present storage"),
        native_step(f"List the storages on {node}", "pvesm status", node=node),
    )


def _content_type(guest: MigratingGuest, volume: _Volume) -> str:
    """Return the content type that the volume's storage must allow; empty if Proxmox VE does not check it."""
    if guest.type == "lxc":
        return "rootdir" if volume.attached else ""
    return "iso" if ":iso/" in volume.name else "images"


def _local_obstacle(guest: MigratingGuest, volume: _Volume, storage: Storage) -> str:
    """Return why a volume on local storage cannot be migrated, apart from its snapshots, or an empty string."""
    key, name, kind = volume.key, volume.name, storage.type
    if not can_migrate_from(storage):
        return f"disk {key} is on storage {storage.id}, whose type {kind} does not support migration"
    if base := _BASE.search(name):
        return f"disk {key} is a linked clone of {base[1]} and cannot be migrated without this base image"
    if volume.is_cdrom:
        return ""
    owner = _OWNER.match(name.rpartition("/")[2].rpartition(":")[2])
    if owner and int(owner[1]) != guest.vmid:
        return f"disk {key} belongs to guest {owner[1]}"
    if guest.clones:
        return f"the template has linked clones on local storage: {', '.join(map(str, guest.clones))}"
    return _replication_obstacle(guest, volume, storage.id) if not is_local_zfs(storage) else ""


def _snapshot_obstacle(guest: MigratingGuest, volume: _Volume, storage: Storage, target: str) -> str:
    """Return why a volume's snapshots or its qcow2 format block the migration, or an empty string."""
    key = volume.key
    copied_in_full = not (guest.job and volume.replicated and is_local_zfs(storage))
    if volume.snapshots and guest.type == "qemu" and guest.running and copied_in_full:
        alternative = (
            f", or replicate it: {PROGRAM} replication.create {guest.vmid} {target}" if is_local_zfs(storage) else ""
        )
        return f"local disk {key} has snapshots, which blocks live migration; shut down the VM first{alternative}"
    if volume.snapshots and not migration_keeps_snapshots(storage, volume.name, guest.type):
        return f"disk {key} has snapshots, which cannot be migrated from storage {storage.id}"
    if not can_export(storage, volume.name) and not _is_mirrored(guest, volume):
        return f"disk {key} is qcow2 on LVM, which can only be migrated as a regular disk of a running VM"
    return ""


def _replication_obstacle(guest: MigratingGuest, volume: _Volume, where: str) -> str:
    """Return an obstacle if the volume makes the replication run fail with which the migration begins."""
    if not (guest.job and volume.replicated):
        return ""
    advice = "" if volume.is_ram_state else "; exclude the disk with replicate=0"
    return f"disk {volume.key} is on {where}, which is not ZFS, so replication job {guest.job} fails{advice}"
