"""The result of planning a failover: where each guest goes, what it loses, and why others stay."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from pvefleet.core.stored_names import NOT_STORED
from pvefleet.features.guests.placement.fit import Doubt


@dataclass(frozen=True, slots=True)
class Rejected:
    """A node that was not chosen for a guest. *newer* is by how many seconds its replica is newer, or 0."""

    node: str
    why: str
    newer: int = 0


@dataclass(frozen=True, slots=True)
class Risk:
    """A risk that blocks the failover of one guest, and can be accepted by the code of its finding."""

    code: str
    why: str


@dataclass(frozen=True, slots=True)
class Relocated:
    """A guest that another node takes over.

    Attributes:
        moment: the Unix time of the state from which its disks continue; None if all disks are shared.
        lost: the seconds of writes that are lost: a lower bound, or an upper bound if it is known when its node
            stopped. 0 for shared disks, None if unknown.
        disks: the datasets of its local disks.
        snapshot: the name of that state's snapshot, if there is one.
        back: the datasets that are first rolled back to that snapshot, because they hold data that the others lack.
        order, pause: the guest's startup order, and the seconds to wait after its start.
        unlock: the lock that is removed; empty if there is none.
        risks: the risks that were accepted for the guest.
        ha: its HA service ID if it is first released from HA; otherwise empty.
        stale: one line for each thing that the configuration has and the replica lacks, with the native fix.
        media: each drive that holds an ISO image, with the image. An image that the new node lacks is ejected.
        lost_at_most: the seconds of writes that are lost if its node was only isolated and has kept running until now;
            None if that is ruled out or unknown.
        kept_writes: one line for each file system that is used as it is, although it may have been modified.
        destroyed_snapshots: the snapshots that the rollback destroys, apart from those of replication.
        needs_rollback: a snapshot rollback of the guest was interrupted, so the guest stays stopped and locked.
        kept_from: for disks that the guest has written to, the datasets that have the data now. They are used as they
            are, after their state has been saved in the new *snapshot*.
        kept_volumes: the same for thin logical volumes, each as its storage, its path, and the path that has its data.
        reattached: each disk option that gets its old volume back, with its present and its old volume ID.
        duplicates: each old volume that stays unchanged, with its duplicate, which the guest uses instead.
        lacks_to_start: the guest would be started, but its new node lacks a device, file or key.
    """

    vmid: int
    type: str
    name: str
    target: str
    moment: int | None
    lost: int | None = field(compare=False)
    disks: tuple[str, ...]
    snapshot: str
    back: tuple[str, ...]
    start: bool
    order: int | None
    pause: int
    unlock: str
    rejected: tuple[Rejected, ...]
    risks: tuple[Risk, ...]
    ha: str = ""
    stale: tuple[str, ...] = ()
    media: tuple[tuple[str, str], ...] = ()
    lost_at_most: int | None = None
    kept_writes: tuple[str, ...] = field(default=(), compare=False)
    destroyed_snapshots: tuple[str, ...] = field(default=(), compare=False)
    needs_rollback: bool = False
    kept_from: tuple[str, ...] = ()
    kept_volumes: tuple[tuple[str, str, str], ...] = ()
    reattached: tuple[tuple[str, str, str], ...] = ()
    duplicates: tuple[tuple[str, str], ...] = ()
    lacks_to_start: bool = field(default=False, compare=False, metadata=NOT_STORED)

    @property
    def prepared_disks(self) -> tuple[str, ...]:
        """The datasets or logical volumes that are rolled back or saved before the guest moves."""
        return tuple(self.kept_disks) or self.back

    @property
    def kept_disks(self) -> dict[str, str]:
        """The dataset or logical volume that has the data of each disk that is used as it is, by the disk's own."""
        return dict(zip(self.disks, self.kept_from, strict=False)) | {path: now for _, path, now in self.kept_volumes}

    @property
    def set_aside(self) -> dict[str, str]:
        """The salvaged names that old disks get first, if a restore has renumbered them. Two may have to swap names."""
        if list(self.kept_disks) == list(self.kept_disks.values()):
            return {}
        sources = (source.rpartition("/") for source in self.kept_disks.values())
        in_place = ((parent, name) for parent, _, name in sources if not name.startswith("salvage-"))
        return {f"{parent}/{name}": f"{parent}/salvage-{self.moment}-{name}" for parent, name in in_place}

    def saved_as(self, disk: str) -> str:
        """Return the snapshot that saves a kept disk. That of a logical volume is named like a salvaged volume."""
        parent, _, name = disk.rpartition("/")
        return f"{disk}@{self.snapshot}" if disk in self.disks else f"{parent}/{self.snapshot}-{name}"


@dataclass(frozen=True, slots=True)
class NotMoved:
    """A guest that stays where it is. The *risks* that block it can be accepted.

    Attributes:
        has_no_replica: no other node has a usable copy of its local disks that is as new as its backup.
    """

    vmid: int
    type: str
    name: str
    why: str
    rejected: tuple[Rejected, ...] = ()
    risks: tuple[Risk, ...] = ()
    has_no_replica: bool = False

    @property
    def further_reasons(self) -> tuple[str, ...]:
        """The risks that *why* does not state, and why each node was rejected."""
        return (*(risk.why for risk in self.risks[1:]), *(f"{target.node}: {target.why}" for target in self.rejected))


@dataclass(frozen=True, slots=True)
class Decision:
    """The outcome for a node's guests: the moved guests in startup order, and the staying guests by VMID.

    Attributes:
        doubts: the unread sources on which the placement of a guest depends, by guest ID.
    """

    going: tuple[Relocated, ...]
    staying: tuple[NotMoved, ...]
    doubts: Mapping[int, Sequence[Doubt]] = field(default_factory=dict)

    @property
    def without_replica(self) -> tuple[int, ...]:
        """The guests that only a backup can bring back."""
        return tuple(guest.vmid for guest in self.staying if guest.has_no_replica)
