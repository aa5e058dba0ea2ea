"""The result of comparing the guest configurations with what exists."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import Enum, auto

from pvefleet.facts.observation import Seen
from pvefleet.features.guests.sources.archive_configs import ArchiveConfig

Archives = Mapping[str, Seen[ArchiveConfig]]
"""The guest configuration inside each backup, by the backup's volume ID."""


class Difference(Enum):
    """How the configuration differs from what exists."""

    NEWER_DISK = auto()
    """Another copy of a configured disk has data that the configured one lacks."""
    ADDITIONAL_DISK = auto()
    DISK_ON_OTHER_NODE = auto()
    ONLY_VOLUMES = auto()
    """The VMID has no configuration. It may have backups too."""
    ONLY_BACKUPS = auto()
    NEWER_CONFIG = auto()
    """A backup that is newer than the configuration has other disks, or is of another guest."""
    SECOND_INSTANCE = auto()
    """The guest runs somewhere else than on its node, whether or not its node runs it too."""


@dataclass(frozen=True, slots=True)
class GuestVolume:
    """A volume that is named like a guest's disk. Snapshots, RAM states and cloud-init images are not disks.

    Attributes:
        node: the node that has the volume or, on a shared storage, a node that lists it.
        key: the storage's content key and the disk's name. It is equal for the copies of a disk on different nodes.
        has_changed: whether a ZFS volume was written to since its last snapshot; None if that is unknown.
        snapshots: the GUIDs of a ZFS volume's snapshots, oldest first.
        replicated_at: when its newest replication snapshot was taken; 0 if it has none.
    """

    vmid: int
    volid: str
    node: str
    is_shared: bool
    key: tuple[str, ...]
    has_changed: bool | None = True
    snapshots: tuple[int, ...] = ()
    replicated_at: int = 0

    @property
    def place(self) -> str:
        """The volume ID, with the node unless the storage is shared."""
        return self.volid if self.is_shared else f"{self.volid} on {self.node}"

    @property
    def is_unchanged_replica(self) -> bool:
        """Whether the volume is not known to have changed since it was last replicated."""
        return bool(self.replicated_at) and not self.has_changed

    def is_visible_on(self, node: str) -> bool:
        """Return whether a guest on *node* can use the volume."""
        return self.is_shared or self.node == node


@dataclass(frozen=True, slots=True)
class Discrepancy:
    """One volume, backup or instance that the configuration does not explain.

    Attributes:
        description: a complete clause for the operator.
        node, cluster: where it is. *cluster* is empty for the cluster's own nodes.
        volume: the ID of the volume or backup; empty for an instance.
        is_leftover: nothing suggests that the configuration is outdated, so this blocks no change.
    """

    vmid: int
    kind: Difference
    description: str
    node: str = ""
    cluster: str = ""
    volume: str = ""
    is_leftover: bool = False


@dataclass(frozen=True, slots=True)
class Doubt:
    """A source that could not be read, and may hide a discrepancy.

    Attributes:
        subject: the node, storage or cluster.
        reason: a complete clause for the operator.
        node, cluster: where to investigate.
    """

    subject: str
    reason: str
    node: str = ""
    cluster: str = ""


@dataclass(frozen=True, slots=True)
class Comparison:
    """What the configuration does not explain, and what was found.

    Attributes:
        by_vmid: the discrepancies, including leftovers, in the order of the VMIDs.
        volumes: all that were found, by VMID.
        archives: as passed to the comparison; None if the configurations in the backups were not read.
    """

    by_vmid: Mapping[int, tuple[Discrepancy, ...]]
    doubts: tuple[Doubt, ...] = ()
    volumes: Mapping[int, tuple[GuestVolume, ...]] = field(default_factory=dict)
    archives: Archives | None = None

    @property
    def discrepancies(self) -> tuple[Discrepancy, ...]:
        """All discrepancies, including leftovers."""
        return tuple(discrepancy for found in self.by_vmid.values() for discrepancy in found)

    def of(self, vmid: int) -> tuple[Discrepancy, ...]:
        """Return the reasons not to release, start or replicate a guest."""
        return tuple(discrepancy for discrepancy in self.by_vmid.get(vmid, ()) if not discrepancy.is_leftover)
