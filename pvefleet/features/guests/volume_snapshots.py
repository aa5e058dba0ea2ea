"""The snapshots and RAM states in the listings of storages other than ZFS. See :mod:`pvefleet.core.storage.naming`."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass

from pvefleet.core.storage.naming import Place, base_name, snapshot_pattern, snapshot_places
from pvefleet.core.storage.types import Backend, type_named
from pvefleet.facts.demand import if_polled
from pvefleet.facts.storage.volumes import StorageVolumes
from pvefleet.features.guests.volume_users import disk_name
from pvefleet.model.cached_per_facts import cached_per_facts
from pvefleet.model.cluster import Cluster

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
        """The value to look for in :func:`pvefleet.core.storage.naming.snapshot_places`."""
        return base_name(self.path), self.name if self.inside else ""


def listed_places(listing: StorageVolumes) -> frozenset[Place]:
    """Return every volume and snapshot of a storage."""
    inside = ((base_name(path), name) for path, name in listing.internal_snapshots)
    return frozenset((*((base_name(path), "") for path in listing.names), *inside))


def is_snapshot_listed(cluster: Cluster, node: str, volume: str, name: str) -> bool:
    """Return whether *node* lists the snapshot *name* of the volume ID *volume*. False if VOLUMES was not read."""
    storage, _, path = volume.partition(":")
    listed = _places_by_storage(cluster, node).get(storage)
    return listed is not None and not listed[1].isdisjoint(snapshot_places(listed[0], path, name))


@cached_per_facts
@if_polled()
def _places_by_storage(cluster: Cluster, node: str) -> Mapping[str, tuple[str, frozenset[Place]]]:
    """Return the type and the contents of each listed storage. A listing is too slow for every plan to ask for it."""
    return {
        listing.storage: (listing.type, listed_places(listing))
        for listing in cluster.node(node).volume_listings.or_else(())
    }


def listed_snapshots(listing: StorageVolumes) -> Iterator[DiskSnapshot]:
    """Yield the snapshots of guest disks on a storage. A deleted disk may have left snapshots behind."""
    pattern, disks = snapshot_pattern(listing.type), set(map(disk_name, listing.names))
    for path in listing.names:
        if (vmid := _owner_of(path)) and (match := pattern.fullmatch(base_name(path))):
            disk, name = disk_name(match["disk"]), match["name"]
            if type_named(listing.type).backend in (Backend.LVM, Backend.LVM_THIN):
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


def _owner_of(path: str) -> int:
    """Return the VMID in a volume's directory or name, or 0 if the volume belongs to no guest."""
    match = _OWNER.match(path)
    return int(match[1] or match[2]) if match else 0
