"""Snapshots on storages other than ZFS, and the names that each storage type gives them.

| storage | a snapshot ``before`` of ``vm-100-disk-0`` |
| --- | --- |
| lvmthin | the volume ``snap_vm-100-disk-0_before`` |
| lvm, as a chain of volumes | the volume ``snap_vm-100-disk-0_before.qcow2`` |
| files, as a chain of volumes | the file ``100/snap-before-vm-100-disk-0.qcow2`` |
| files, qcow2 | inside the file ``100/vm-100-disk-0.qcow2`` |
| btrfs | the subvolume ``100/vm-100-disk-0@before``, or ``100/subvol-100-disk-0.subvol@before`` |
| rbd | ``vm-100-disk-0@before`` |

A listed name is ambiguous, because the names of disks and snapshots may contain the separator. Whether a snapshot
exists or is in use is therefore decided with :func:`snapshot_places`. Names are split only to describe an orphan.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator
from dataclasses import dataclass

from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.storage.volumes import StorageVolumes
from pvefleet.guests.volume_users import disk_name

Place = tuple[str, str]
"""A listed name without its directory, and the name of a snapshot inside that file or an empty string."""

_DISK = r"(?:vm|base|subvol|basevol)-[0-9]+-[^/@]+"
_AFTER_AT_SIGN = re.compile(r"(?P<disk>[^/@]+)@(?P<name>[^/]+)")
_SNAPSHOT_NAMES = {
    "lvmthin": re.compile(rf"snap_(?P<disk>{_DISK}?)_(?P<name>.+)"),
    "lvm": re.compile(rf"snap_(?P<disk>{_DISK}?)_(?P<name>.+)\.qcow2"),
    "rbd": _AFTER_AT_SIGN,
    "btrfs": _AFTER_AT_SIGN,
}
_CHAIN_FILE = re.compile(rf"snap-(?P<name>[^/]+)-(?P<disk>{_DISK})")
RAM_STATE_NAME = re.compile(r"vm-([0-9]+)-state-([^/@]+)")
"""The name of a volume that holds a VM's RAM state. The groups are the VMID and the snapshot name."""
_OWNER = re.compile(r"([0-9]+)/|(?:snap_)?(?:vm|base|subvol|basevol)-([0-9]+)-")


@dataclass(frozen=True, slots=True)
class DiskSnapshot:
    """One snapshot of one disk.

    Attributes:
        path: the snapshot's name on the storage, or the file that contains it.
        inside: the snapshot is stored in the disk's own file.
    """

    vmid: int
    disk: str
    name: str
    path: str
    inside: bool = False

    @property
    def place(self) -> Place:
        """The value to look for in :func:`snapshot_places`."""
        return _base_name(self.path), self.name if self.inside else ""


def storage_listings(facts: ClusterFacts, node: str) -> tuple[StorageVolumes, ...]:
    """Return the listings of a node's storages, or none if they were not read."""
    member = facts.responding_node(node)
    return (member.volumes.value if member and member.volumes else None) or ()


def snapshot_places(storage_type: str, volume: str, snapshot: str) -> tuple[Place, ...]:
    """Return where a storage of this type can keep the *snapshot* of *volume*."""
    name = _base_name(volume)
    match storage_type:
        case "lvmthin":
            return ((f"snap_{name}_{snapshot}", ""),)
        case "lvm":
            return ((f"snap_{name.removesuffix('.qcow2')}_{snapshot}.qcow2", ""),)
        case "rbd":
            return ((f"{name}@{snapshot}", ""),)
        case "btrfs" if not name.endswith((".qcow2", ".vmdk")):
            return ((f"{name.removesuffix('.raw')}@{snapshot}", ""),)
    return (name, snapshot), (f"snap-{snapshot}-{name}", "")


def listed_places(listing: StorageVolumes) -> frozenset[Place]:
    """Return every volume and snapshot of a storage."""
    inside = ((_base_name(path), name) for path, name in listing.internal_snapshots)
    return frozenset((*((_base_name(path), "") for path in listing.names), *inside))


def listed_snapshots(listing: StorageVolumes) -> Iterator[DiskSnapshot]:
    """Yield the snapshots of guest disks on a storage. A deleted disk may have left snapshots behind."""
    pattern, disks = _SNAPSHOT_NAMES.get(listing.type, _CHAIN_FILE), set(map(disk_name, listing.names))
    for path in listing.names:
        if (vmid := _owner_of(path)) and (match := pattern.fullmatch(_base_name(path))):
            disk, name = disk_name(match["disk"]), match["name"]
            if listing.type in ("lvm", "lvmthin"):
                disk, name = _split_after_longest_disk(disk, name, disks)
            yield DiskSnapshot(vmid, disk, name, path)
    for path, name in listing.internal_snapshots:
        if vmid := _owner_of(path):
            yield DiskSnapshot(vmid, disk_name(path), name, path, inside=True)


def ram_states(listing: StorageVolumes) -> Iterator[DiskSnapshot]:
    """Yield each volume with a RAM state on a storage. A hibernated VM also has such a volume."""
    for path in listing.names:
        if match := RAM_STATE_NAME.fullmatch(disk_name(path)):
            yield DiskSnapshot(int(match[1]), match[0], match[2], path)


def _split_after_longest_disk(disk: str, name: str, disks: Collection[str]) -> tuple[str, str]:
    """Move the start of a snapshot's *name* to *disk*, if that gives the name of one of the existing *disks*."""
    parts = name.split("_")
    for length in range(len(parts) - 1, 0, -1):
        if (longer := "_".join((disk, *parts[:length]))) in disks:
            return longer, "_".join(parts[length:])
    return disk, name


def _base_name(volume: str) -> str:
    return volume.rpartition("/")[2]


def _owner_of(path: str) -> int:
    """Return the VMID in a volume's directory or name, or 0 if the volume belongs to no guest."""
    match = _OWNER.match(path)
    return int(match[1] or match[2]) if match else 0
