"""The storage types of Proxmox VE, and what a storage's definition says about where its volumes are.

This is the only list of storage types. A type that is not in it belongs to a third-party plugin, of which only the
options in storage.cfg are known. ``tests/core/storage/test_native_verdicts.py`` compares it with the real plugins.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, replace
from enum import Enum, auto

from parsers.storage_cfg import Storage

_OFF = frozenset({"0", "no", "off", "false"})
_SHARE_OPTIONS = ("server", "export", "share", "volume", "monhost", "fs-name", "subdir")


class Backend(Enum):
    """How a storage keeps guest disks. The names of volumes and the needs of each operation follow from it."""

    FILES = auto()
    """Image files in a directory. Only qcow2 files have snapshots."""
    BTRFS = auto()
    LVM = auto()
    """Thick logical volumes. Only qcow2 volumes have snapshots, which are a volume chain."""
    LVM_THIN = auto()
    RBD = auto()
    ZFS = auto()
    REMOTE_ZFS = auto()
    """ZFS volumes on an iSCSI server."""
    LUNS = auto()
    """Existing LUNs, which Proxmox VE can neither create nor snapshot."""
    NO_DISKS = auto()
    UNKNOWN = auto()


@dataclass(frozen=True, slots=True)
class StorageType:
    """One type of storage.

    Attributes:
        always_shared: Proxmox VE treats the type as shared even without the option ``shared``.
        is_mounted: Proxmox VE mounts the storage from a server.
        is_share: the storage is a network share or a backup server, which hangs while that server is unreachable.
        location_options: the options that say where on a node's own disks the storage is.
        formats: the formats in which the storage creates disks.
    """

    backend: Backend
    always_shared: bool = False
    is_mounted: bool = False
    is_share: bool = False
    location_options: tuple[str, ...] = ()
    formats: frozenset[str] = frozenset()


_RAW = frozenset({"raw"})
_IMAGE_FILES = frozenset({"raw", "qcow2", "vmdk"})
_FILE_SHARE = StorageType(Backend.FILES, always_shared=True, is_mounted=True, is_share=True, formats=_IMAGE_FILES)
_UNKNOWN = StorageType(Backend.UNKNOWN)
_TYPES: Mapping[str, StorageType] = {
    "dir": StorageType(Backend.FILES, location_options=("path",), formats=_IMAGE_FILES | {"subvol"}),
    "btrfs": StorageType(Backend.BTRFS, location_options=("path",), formats=_RAW | {"subvol"}),
    "lvm": StorageType(Backend.LVM, location_options=("vgname",), formats=_RAW | {"qcow2"}),
    "lvmthin": StorageType(Backend.LVM_THIN, location_options=("vgname", "thinpool"), formats=_RAW),
    "zfspool": StorageType(Backend.ZFS, location_options=("pool",), formats=_RAW | {"subvol"}),
    "nfs": _FILE_SHARE,
    "cifs": _FILE_SHARE,
    "glusterfs": _FILE_SHARE,  # Removed in Proxmox VE 9.
    "cephfs": StorageType(Backend.FILES, always_shared=True, is_mounted=True, is_share=True),
    "rbd": StorageType(Backend.RBD, always_shared=True, formats=_RAW),
    "zfs": StorageType(Backend.REMOTE_ZFS, always_shared=True, formats=_RAW),
    "iscsi": StorageType(Backend.LUNS, always_shared=True),
    "iscsidirect": StorageType(Backend.LUNS, always_shared=True),
    "pbs": StorageType(Backend.NO_DISKS, always_shared=True, is_share=True),
    "esxi": StorageType(Backend.NO_DISKS),
    "drbd": StorageType(Backend.UNKNOWN, always_shared=True),  # A third-party plugin that Proxmox VE knows as shared.
}


def known_types() -> Mapping[str, StorageType]:
    """Return the storage types by name."""
    return _TYPES


def type_named(name: str) -> StorageType:
    """Return the storage type *name*, such as ``lvmthin``. The backend of a third-party plugin is unknown."""
    return _TYPES.get(name, _UNKNOWN)


def type_of(storage: Storage) -> StorageType:
    """Return the type of *storage*."""
    return type_named(storage.type)


def backend_of(storage: Storage) -> Backend:
    """Return how *storage* keeps guest disks."""
    return type_of(storage).backend


def is_option_on(storage: Storage, option: str) -> bool:
    """Return whether a Boolean option is on. An option without a value is on, and a missing option is off."""
    value = storage.get(option)
    return value is not None and value.lower() not in _OFF


def is_shared(storage: Storage) -> bool:
    """Return whether a storage is known to have the same content on every node that uses it."""
    return bool(storage.shared) or type_of(storage).always_shared


def is_sharing_unknown(storage: Storage) -> bool:
    """Return whether only Proxmox VE knows if the storage is shared. A plugin can declare that in its code."""
    return storage.shared is None and storage.type not in _TYPES


def is_local(storage: Storage) -> bool:
    """Return whether a storage is known to have different content on each node."""
    return not is_shared(storage) and not is_sharing_unknown(storage)


def with_reported_sharing(storage: Storage, sharing: Mapping[str, bool]) -> Storage:
    """Return a third-party storage with the ``shared`` option that Proxmox VE has reported in *sharing*, if any."""
    if storage.type in _TYPES or storage.id not in sharing:
        return storage
    return replace(storage, shared=sharing[storage.id])


def uses_volume_chain(storage: Storage | None) -> bool:
    """Return whether the storage keeps snapshots of qcow2 disks as a chain of backing volumes."""
    return storage is not None and is_option_on(storage, "snapshot-as-volume-chain")


def directory_of(storage: Storage) -> str:
    """Return the directory that holds the storage's files; empty if the storage has none."""
    default = f"/mnt/pve/{storage.id}" if type_of(storage).is_mounted else ""
    return (storage.get("path") or default).rstrip("/")


def local_location(storage: Storage) -> str:
    """Return the directory, pool or volume group of a local storage, such as ``pve/data``; otherwise empty."""
    parts = [storage.get(option) or "" for option in type_of(storage).location_options]
    return "/".join(parts) if all(parts) and is_local(storage) else ""


def content_key(storage: Storage) -> tuple[str, ...]:
    """Return a value that is equal for storages with the same volumes, such as two storages on one Ceph pool."""
    storage_type = type_of(storage)
    if storage_type.backend is Backend.RBD:
        return ("rbd", storage.get("monhost") or "", storage.get("pool") or "rbd", storage.get("namespace") or "")
    if storage_type.is_mounted:
        return (storage.type, *(storage.get(option) or "" for option in _SHARE_OPTIONS))
    location = [(storage.get(option) or "").rstrip("/") for option in storage_type.location_options]
    return (storage.type, *location) if location and all(location) else ("", storage.id)


def thin_pool_of(storage: Storage) -> str:
    """Return the LVM thin pool of a storage, such as ``pve/data``; empty for a storage of another type."""
    return f"{storage.get('vgname')}/{storage.get('thinpool')}" if backend_of(storage) is Backend.LVM_THIN else ""


def is_local_zfs(storage: Storage) -> bool:
    """Return whether the storage is a ZFS pool of the node. Only such a storage supports replication."""
    return backend_of(storage) is Backend.ZFS


def uses_kernel_initiator(storage: Storage) -> bool:
    """Return whether the node's own iSCSI sessions carry the storage's I/O. For other iSCSI types, QEMU connects."""
    return storage.type == "iscsi"
