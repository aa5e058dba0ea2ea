"""Snapshots on storages other than ZFS, recognized by the naming scheme of each storage type.

| storage | a snapshot ``before`` of ``vm-100-disk-0`` |
| --- | --- |
| lvmthin | the volume ``snap_vm-100-disk-0_before`` |
| lvm, as a chain of volumes | the volume ``snap_vm-100-disk-0_before.qcow2`` |
| files, as a chain of volumes | the file ``100/snap-before-vm-100-disk-0.qcow2`` |
| files, qcow2 | inside the file ``100/vm-100-disk-0.qcow2`` |
| btrfs | the subvolume ``100/vm-100-disk-0@before`` |
| rbd | ``vm-100-disk-0@before`` |
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass

from pvefleet.facts.storage.volumes import StorageVolumes

_DISK = r"(?:vm|base|subvol|basevol)-[0-9]+-[^_/@]+"
_FORMAT = re.compile(r"\.(?:raw|qcow2|vmdk|subvol)$")
_PLAIN = re.compile(_DISK)
_SNAPSHOT_VOLUMES = (
    re.compile(rf"snap_(?P<disk>{_DISK}?)_(?P<name>[^/]+)"),
    re.compile(rf"snap-(?P<name>[^/]+)-(?P<disk>{_DISK})"),
    re.compile(rf"(?P<disk>{_DISK})@(?P<name>[^/]+)"),
)
RAM_STATE_NAME = re.compile(r"vm-([0-9]+)-state-([^/@]+)")
"""The name of a volume that holds a VM's RAM state. The groups are the VMID and the snapshot name."""
_OWNER = re.compile(r"[a-z]+-([0-9]+)-")


@dataclass(frozen=True, slots=True)
class DiskSnapshot:
    """One snapshot of one disk.

    Attributes:
        place: the snapshot's name on the storage, or the file that contains it.
        inside: the snapshot is stored in the disk's own file.
    """

    name: str
    place: str
    inside: bool = False


def disk_name(volume: str) -> str:
    """Return a volume's name without its directory and format: ``vm-100-disk-0``."""
    return _FORMAT.sub("", volume.rpartition("/")[2])


def owner_of(disk: str) -> int:
    """Return the VMID in a disk's name, or 0 if it has none."""
    match = _OWNER.match(disk)
    return int(match[1]) if match else 0


def snapshots_by_disk(held: StorageVolumes) -> Mapping[str, tuple[DiskSnapshot, ...]]:
    """Return the guest disks of a storage with their snapshots. A deleted disk may have left snapshots behind."""
    found: dict[str, list[DiskSnapshot]] = {}
    for name in held.names:
        short = disk_name(name)
        match = next(filter(None, (form.fullmatch(short) for form in _SNAPSHOT_VOLUMES)), None)
        if match is not None:
            found.setdefault(match["disk"], []).append(DiskSnapshot(match["name"], name))
        elif _PLAIN.fullmatch(short):
            found.setdefault(short, [])
    for name, tag in held.internal_snapshots:
        found.setdefault(disk_name(name), []).append(DiskSnapshot(tag, name, inside=True))
    return {disk: tuple(snapshots) for disk, snapshots in found.items()}


def ram_states(held: StorageVolumes) -> Iterator[tuple[int, str, str]]:
    """Yield the VMID, the snapshot name and the volume name of each RAM state on a storage.

    A hibernated VM also has such a volume.
    """
    for name in held.names:
        match = RAM_STATE_NAME.fullmatch(disk_name(name))
        if match is not None:
            yield int(match[1]), match[2], name
