"""How each storage type names volumes and their snapshots.

| storage | a snapshot ``before`` of ``vm-100-disk-0`` |
| --- | --- |
| lvmthin | the volume ``snap_vm-100-disk-0_before`` |
| lvm, as a chain of volumes | the volume ``snap_vm-100-disk-0_before.qcow2`` |
| files, as a chain of volumes | the file ``100/snap-before-vm-100-disk-0.qcow2`` |
| files, qcow2 | inside the file ``100/vm-100-disk-0.qcow2`` |
| btrfs | the subvolume ``100/vm-100-disk-0@before``, or ``100/subvol-100-disk-0.subvol@before`` |
| rbd, ZFS | ``vm-100-disk-0@before`` |

A listed name is ambiguous, because the names of disks and snapshots may contain the separator. Whether a snapshot
exists or is in use is therefore decided with :func:`snapshot_places`. Names are split only to describe an orphan.
"""

from __future__ import annotations

import re

from parsers.storage_cfg import Storage
from pvefleet.core.storage.types import Backend, backend_of, type_named

Place = tuple[str, str]
"""A listed name without its directory, and the name of a snapshot inside that file or an empty string."""

_DISK = r"(?:vm|base|subvol|basevol)-[0-9]+-[^/@]+"
_AFTER_AT_SIGN = re.compile(r"(?P<disk>[^/@]+)@(?P<name>[^/]+)")
_CHAIN_FILE = re.compile(rf"snap-(?P<name>[^/]+)-(?P<disk>{_DISK})")
_SNAPSHOT_NAMES = {
    Backend.LVM_THIN: re.compile(rf"snap_(?P<disk>{_DISK}?)_(?P<name>.+)"),
    Backend.LVM: re.compile(rf"snap_(?P<disk>{_DISK}?)_(?P<name>.+)\.qcow2"),
    Backend.RBD: _AFTER_AT_SIGN,
    Backend.BTRFS: _AFTER_AT_SIGN,
}


def base_name(volume: str) -> str:
    """Return a volume's name without its directory, and without the base volume of a linked clone."""
    return volume.rpartition("/")[2]


def format_of(volume: str) -> str:
    """Return the format in a volume's suffix. A block device or dataset without a suffix counts as ``raw``."""
    suffix = volume.rpartition(".")[2]
    return suffix if suffix in ("qcow2", "vmdk", "subvol") else "raw"


def copied_name(volume: str, vmid: int, source: Storage, target: Storage) -> str:
    """Return the name that a migration gives to *volume*, a name without its storage, on the storage *target*."""
    if source.type == target.type:
        return volume
    disk_format = format_of(volume)
    stem = base_name(volume).removesuffix(f".{disk_format}")
    return f"{vmid}/{stem}.{disk_format}" if backend_of(target) in (Backend.FILES, Backend.BTRFS) else stem


def snapshot_places(storage_type: str, volume: str, snapshot: str) -> tuple[Place, ...]:
    """Return where a storage of this type can keep the *snapshot* of *volume*."""
    name = base_name(volume)
    match type_named(storage_type).backend:
        case Backend.LVM_THIN:
            return ((f"snap_{name}_{snapshot}", ""),)
        case Backend.LVM:
            return ((f"snap_{name.removesuffix('.qcow2')}_{snapshot}.qcow2", ""),)
        case Backend.RBD | Backend.ZFS | Backend.REMOTE_ZFS:
            return ((f"{name}@{snapshot}", ""),)
        case Backend.BTRFS if format_of(name) in ("raw", "subvol"):
            return ((f"{name.removesuffix('.raw')}@{snapshot}", ""),)
    return (name, snapshot), (f"snap-{snapshot}-{name}", "")


def snapshot_pattern(storage_type: str) -> re.Pattern[str]:
    """Return the pattern of a snapshot in the listing of a non-ZFS storage, with the groups ``disk`` and ``name``."""
    return _SNAPSHOT_NAMES.get(type_named(storage_type).backend, _CHAIN_FILE)
