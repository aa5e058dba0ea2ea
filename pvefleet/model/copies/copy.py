"""A copy of a guest's disks, and the one rule by which every command chooses among copies."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from enum import StrEnum

from pvefleet.model.maybe import Maybe


class CopyKind(StrEnum):
    """Where a copy comes from."""

    ATTACHED = "attached"
    REPLICA = "replica"
    FORMER_OWNER = "former-owner"
    """The disks that a node has kept since the guest left it. They have the writes after the last replication."""
    SALVAGED = "salvaged"
    """Disks that ``guest.salvage`` or ``guest.restore`` has renamed."""
    BACKUP = "backup"


@dataclass(frozen=True, slots=True)
class Copy:
    """One set of a guest's disks.

    Attributes:
        problem: a clause that says why the guest cannot start from the copy; empty if it can.
        time: the Unix time up to which the copy is known to have all writes; None if that is unknown or means now.
        volumes: the datasets or volume IDs, in the order of the guest's disks.
        missing: the options of the disks that the copy lacks, such as ``scsi1``.
        is_unique: whether the copy has writes that the attached disks lack.
        is_recorded: the record of the rescue shows that the guest has left this node.
        snapshot: the latest replication snapshot that all disks share.
        taken_at: when the last disk got that snapshot, if that was later than *time*.
        newer_datasets: the datasets of a replica with data newer than *snapshot*, which a rollback discards.
        modified_datasets: the datasets of a replica that were written to, although the guest has not run on them.
        unverified_datasets: the file systems of a replica that may have been modified, or only read or mounted.
        newer_snapshots: the snapshots after *snapshot* that an operator or another tool has taken.
        of_earlier_guest: the *problem* is that the copy belongs to an earlier guest with the same VMID.
        attached_as: for the guest's own old disks, the option and the volume ID under which each of the *volumes* is
            attached when the guest starts from them.
        reattached: each option that gets another volume then, with its present and that volume ID. A restore may have
            put the disk on another storage.
        duplicates: for each old volume that no snapshot can save, its ID and that of the duplicate which is among the
            *volumes* in its place. The *problem* is NOT_DUPLICATED until all of them exist.
    """

    problem: str = ""
    time: int | None = None
    kind: CopyKind = CopyKind.REPLICA
    node: str = ""
    volumes: tuple[str, ...] = ()
    missing: tuple[str, ...] = ()
    is_unique: Maybe = Maybe.UNKNOWN
    is_recorded: bool = False
    snapshot: str = ""
    taken_at: int | None = None
    newer_datasets: tuple[str, ...] = ()
    modified_datasets: tuple[str, ...] = ()
    unverified_datasets: tuple[str, ...] = ()
    newer_snapshots: tuple[str, ...] = ()
    of_earlier_guest: bool = False
    attached_as: tuple[tuple[str, str], ...] = ()
    reattached: tuple[tuple[str, str, str], ...] = ()
    duplicates: tuple[tuple[str, str], ...] = ()

    @property
    def has_own_writes(self) -> bool:
        """Whether the guest has run on the disks. They are then used as they are, and are never rolled back."""
        return self.kind in (CopyKind.FORMER_OWNER, CopyKind.SALVAGED)

    @property
    def is_like_replica(self) -> bool:
        """Whether the *volumes* are datasets in the pools that the configuration names. Others need a failover."""
        return not self.reattached and all(map(is_dataset, self.volumes))

    @property
    def rank(self) -> tuple[int, bool]:
        """The lowest rank wins: the newest copy, and of two with the same time, the one with later writes."""
        return -(self.time or 0), not self.has_own_writes

    @property
    def noun(self) -> str:
        """The copy's name in a sentence, such as ``the replica on pve02``."""
        return f"the {_NOUNS[self.kind]}{f' on {self.node}' if self.node else ''}"


_NOUNS = {
    CopyKind.ATTACHED: "attached copy",
    CopyKind.REPLICA: "replica",
    CopyKind.FORMER_OWNER: "former owner's copy",
    CopyKind.SALVAGED: "salvaged copy",
    CopyKind.BACKUP: "backup",
}

NOT_MATCHED = "the old disks cannot be matched with the guest's present disks"
NOT_DUPLICATED = "their storage has no snapshots, so the old disks must be duplicated first"
NO_REPLICA = Copy("no replica of the guest's disks")


def is_dataset(volume: str) -> bool:
    """Tell a dataset from a volume ID, which begins with its storage and a colon, before any slash."""
    return ":" not in volume.partition("/")[0]


def best_copy(copies: Iterable[Copy]) -> Copy | None:
    """Return the copy that loses the least data, among those from which the guest can start."""
    return min((copy for copy in copies if not copy.problem), key=lambda copy: copy.rank, default=None)
