"""What a snapshot, rollback, deletion, migration and restore need and cost on each type of storage.

A *volume* is a volume's name, with or without its storage. For a third-party plugin, no obstacle is known.
"""

from __future__ import annotations

from parsers.storage_cfg import Storage
from pvefleet.core.storage.naming import format_of
from pvefleet.core.storage.types import Backend, backend_of, is_option_on, type_of, uses_volume_chain

_LISTED = frozenset({Backend.FILES, Backend.BTRFS, Backend.LVM, Backend.LVM_THIN, Backend.RBD})
_QCOW2_OVERHEAD_DIVISOR = 4096
"""The metadata of a full qcow2 volume in a chain takes less than this fraction of its size."""


def may_have_snapshots(storage: Storage) -> bool:
    """Return whether any volume on the storage can have a snapshot."""
    return backend_of(storage) not in (Backend.LUNS, Backend.NO_DISKS)


def has_listed_snapshots(storage: Storage) -> bool:
    """Return whether the section VOLUMES lists the storage's snapshots. Local ZFS has a section of its own."""
    return backend_of(storage) in _LISTED


def can_snapshot(storage: Storage, volume: str) -> bool:
    """Return whether the storage supports snapshots of a volume in this format."""
    match backend_of(storage):
        case Backend.FILES | Backend.LVM:
            return format_of(volume) == "qcow2"
        case Backend.BTRFS:
            return format_of(volume) != "vmdk"
    return may_have_snapshots(storage)


def is_volume_chain(storage: Storage | None, volume: str) -> bool:
    """Return whether each snapshot of the volume is a separate volume, which backs the next one."""
    return format_of(volume) == "qcow2" and uses_volume_chain(storage)


def has_internal_snapshots(storage: Storage, volume: str) -> bool:
    """Return whether the snapshots are inside the volume's file. A running VM pauses while one is deleted."""
    return format_of(volume) == "qcow2" and not uses_volume_chain(storage)


def snapshot_allocates_full_size(storage: Storage, volume: str) -> bool:
    """Return whether every snapshot allocates the size of the disk again."""
    return backend_of(storage) is Backend.LVM and format_of(volume) == "qcow2"


def rolls_back_only_to_newest(storage: Storage, volume: str) -> bool:
    """Return whether newer snapshots of the volume must be deleted before a rollback."""
    return backend_of(storage) in (Backend.ZFS, Backend.REMOTE_ZFS) or is_volume_chain(storage, volume)


def rollback_bytes(storage: Storage, volume: str, size: int) -> int:
    """Return the free space that the rollback of a disk of *size* bytes needs.

    With ``saferemove``, LVM allocates the new volume before it has wiped and removed the old one. If the allocation
    fails, the old volume is still wiped.
    """
    if snapshot_allocates_full_size(storage, volume) and is_option_on(storage, "saferemove"):
        return size + size // _QCOW2_OVERHEAD_DIVISOR
    return 0


def can_migrate_from(storage: Storage) -> bool:
    """Return whether Proxmox VE migrates the volumes of a local storage of this type."""
    return bool(type_of(storage).location_options)


def migration_keeps_snapshots(storage: Storage, volume: str, guest_type: str) -> bool:
    """Return whether an offline migration can copy a local volume together with its snapshots."""
    if backend_of(storage) in (Backend.ZFS, Backend.BTRFS):
        return True
    return guest_type == "qemu" and has_internal_snapshots(storage, volume)


def can_export(storage: Storage, volume: str) -> bool:
    """Return whether the storage itself can send the volume. Otherwise only a running VM can mirror it."""
    return not (backend_of(storage) is Backend.LVM and format_of(volume) == "qcow2")


def why_not_importable(volume: str, source: Storage, target: Storage, *, has_snapshots: bool) -> str:
    """Return why *target* cannot receive a volume that *source* exports; empty if no reason is known."""
    sender, receiver = backend_of(source), backend_of(target)
    if sender is Backend.ZFS or (sender is Backend.BTRFS and has_snapshots):
        stream, is_accepted = sender.name.lower(), receiver is sender
    elif receiver in (Backend.ZFS, Backend.REMOTE_ZFS):
        stream, is_accepted = format_of(volume), False
    else:
        stream = format_of(volume)
        is_accepted = stream in type_of(target).formats and can_export(target, volume)
    if is_accepted or receiver is Backend.UNKNOWN:
        return ""
    return f"storage {target.id} of type {target.type} cannot import the format {stream}"


def allocates_thinly(storage: Storage, guest_type: str) -> bool:
    """Return whether a new volume, such as a restored disk, takes only the space of its data."""
    match backend_of(storage):
        case Backend.ZFS if guest_type == "lxc":
            return True
        case Backend.ZFS | Backend.REMOTE_ZFS:
            return is_option_on(storage, "sparse")
        case Backend.LVM:
            return False
    return storage.get("preallocation") not in ("falloc", "full")


def is_preallocated(storage: Storage) -> bool:
    """Return whether every volume owns all of its space, so that a full storage stops no running guest."""
    return backend_of(storage) is Backend.LVM and not uses_volume_chain(storage)
