"""What a node says about its disks, pools and storages."""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING, Any

from pvefleet.facts.cluster_facts import NodeFacts
from pvefleet.facts.guests.room import ROOM, STORAGE_ERRORS, STORAGE_STATES, STORAGES
from pvefleet.facts.host.usage import ROOT_DISK, RootDisk
from pvefleet.facts.observation import ProblemKind, Seen
from pvefleet.facts.storage.device_mapper import MAPPED_DEVICES, MappedDevices
from pvefleet.facts.storage.local_volumes import LOCAL_VOLUMES, LocalVolumes
from pvefleet.facts.storage.volumes import VOLUMES, StorageVolumes
from pvefleet.facts.storage.zfs import SNAPSHOT_SIZES, ZFS, Dataset

if TYPE_CHECKING:
    from parsers.pvesm_status import StorageStatus
    from pvefleet.facts.backup.backups import BackupStorages
    from pvefleet.facts.storage.ceph import CephFacts


class NodeStorage(NodeFacts):
    """The part of a :class:`.ClusterNode` that concerns storage."""

    __slots__ = ()

    @property
    def storage_states(self) -> Seen[tuple[StorageStatus, ...]]:
        """The state and the usage of each storage on this node."""
        return self[STORAGES].storages

    @property
    def probed_storage_states(self) -> Seen[tuple[StorageStatus, ...]]:
        """The :attr:`storage_states`, also if they were read only to confirm a suspected fault."""
        return self.storage_states if self.has(ROOM) else self[STORAGE_STATES]

    @property
    def storage_errors(self) -> tuple[str, ...]:
        """The errors that ``pvesm status`` has printed, as far as they were read."""
        return self[STORAGE_ERRORS]

    @property
    def free_space(self) -> Seen[dict[str, int]]:
        """The free bytes of each active storage."""
        states = self.storage_states
        return states.map(lambda rows: {row.name: row.available * 1024 for row in rows if row.status == "active"})

    @property
    def root_disk(self) -> Seen[RootDisk]:
        """The used space and inodes of the root file system."""
        return self[ROOT_DISK]

    @property
    def mapped_devices(self) -> Seen[MappedDevices]:
        """The thin pools, multipath devices and RAID volumes."""
        return self[MAPPED_DEVICES]

    @property
    def volume_listings(self) -> Seen[tuple[StorageVolumes, ...]]:
        """The volumes and snapshots on each storage other than ZFS."""
        return self[VOLUMES]

    @property
    def local_volumes(self) -> Seen[LocalVolumes]:
        """The names of the volumes on each local storage."""
        return self[LOCAL_VOLUMES]

    def volumes_on(self, storage: str) -> Seen[frozenset[str]]:
        """Return the names of the volumes on one local storage."""
        return self.local_volumes.or_else({}).get(storage) or Seen.derived(f"the volumes on {storage}", None)

    @property
    def zfs_datasets(self) -> Seen[tuple[Dataset, ...]]:
        """The file systems and volumes in the node's pools."""
        return self[ZFS].datasets

    @property
    def zfs_version(self) -> Seen[str]:
        """The version of the storage library, which sends and receives ZFS volumes."""
        return self[ZFS].version

    @property
    def ceph(self) -> CephFacts:
        """The node's Ceph daemons and, if it has a monitor, the answers of Ceph."""
        from pvefleet.facts.storage.ceph import CEPH

        return self[CEPH]

    @property
    def manual_mounts(self) -> Seen[frozenset[str]]:
        """The mount points that nothing is known to mount at the next boot."""
        from pvefleet.facts.storage.boot_mounts import MANUAL_MOUNTS

        return self[MANUAL_MOUNTS]

    @property
    def newest_backups(self) -> Seen[BackupStorages]:
        """The newest backup of each guest on each storage that the node can read."""
        from pvefleet.facts.backup.backups import BACKUPS

        return self[BACKUPS]

    @property
    def zfs_snapshot_sizes(self) -> Seen[Mapping[str, int]]:
        """The bytes that each ZFS snapshot and each saved VM state uses, by its full name."""
        return self[SNAPSHOT_SIZES]

    @property
    def lacks_zfs(self) -> bool:
        """Whether the node is known to have no ZFS, or no program to list it."""
        return self.has(ZFS) and self.zfs_datasets.kind is ProblemKind.ABSENT

    @property
    def zfs_failures(self) -> tuple[Seen[Any], ...]:
        """The listings of the pools that have failed. A node without ZFS has no failures: it has no replicas."""
        listings = (self[ZFS].datasets, self[ZFS].snapshots) if self.has(ZFS) else ()
        return tuple(seen for seen in listings if seen.problem and seen.kind is not ProblemKind.ABSENT)

    @property
    def has_unknown_replicas(self) -> bool:
        """Whether the node may have ZFS volumes that were not read."""
        return not self.has(ZFS) or bool(self.zfs_failures)
