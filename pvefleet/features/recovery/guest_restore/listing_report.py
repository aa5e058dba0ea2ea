"""The report of ``guest.backups``."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass

from pvefleet.core.report import ClusterReport
from pvefleet.facts.backup.backups import KeyState, Verification
from pvefleet.model.copies.copy import CopyKind


@dataclass(frozen=True, slots=True)
class ListedBackup:
    """One restore point.

    Attributes:
        volid: the volume ID.
        type: ``qemu`` or ``lxc``. It differs from the guest's type only if the VMID was reused.
        taken_at: the start of the backup, in UTC and ISO 8601.
        age_seconds: the time since then.
        size_bytes: the size of the file, or of the data on Proxmox Backup Server.
        storage: the storage that holds the backup.
        storage_type: ``pbs``, ``dir``, ``nfs`` and so on.
        nodes: the nodes that can read the backup.
        notes: the first line of the backup's notes.
        protected: whether the backup is protected from pruning.
        verification: the result of the last verification by Proxmox Backup Server.
        key_fingerprint: identifies the encryption key; ``1`` if it is unknown, and empty without encryption.
        key_state: whether the cluster has the key.
    """

    volid: str
    type: str
    taken_at: str
    age_seconds: int
    size_bytes: int
    storage: str
    storage_type: str
    nodes: tuple[str, ...]
    notes: str
    protected: bool
    verification: Verification
    key_fingerprint: str
    key_state: KeyState


@dataclass(frozen=True, slots=True)
class ListedCopy:
    """One copy of a guest's disks on a node.

    Attributes:
        kind: ``attached``, ``replica``, ``former-owner`` or ``salvaged``.
        node: the node that has the copy.
        taken_at: the time of its data, in UTC and ISO 8601; null if it is attached, or if that is unknown.
        age_seconds: the time since then.
        volumes: its datasets or volume IDs.
        complete: whether it has all local disks of the guest.
        unique: whether it has writes that no other copy has; null if that is unknown.
        problem: why a failover cannot use it; empty if it can.
    """

    kind: CopyKind
    node: str
    taken_at: str | None
    age_seconds: int | None
    volumes: tuple[str, ...]
    complete: bool
    unique: bool | None
    problem: str


@dataclass(frozen=True, slots=True)
class GuestBackups:
    """One guest and its restore points.

    Attributes:
        vmid: the guest's ID.
        type: ``qemu`` or ``lxc``.
        name: empty if the guest has none, null if it is unknown. A deleted guest has the name from its backup.
        node: the node that owns the guest; empty for a deleted guest.
        deleted: whether the guest exists only as backups; null if no node listed the cluster's guests.
        backups: the restore points, newest first.
        copies: the attached disks, and then the other copies on the nodes that were read, newest first.
    """

    vmid: int
    type: str
    name: str | None
    node: str
    deleted: bool | None
    backups: tuple[ListedBackup, ...]
    copies: tuple[ListedCopy, ...] = ()


@dataclass(frozen=True, slots=True)
class GuestBackupsReport(ClusterReport):
    """The report of ``guest.backups``.

    Attributes:
        selector: the guest selector that was passed.
        complete: whether every enabled backup storage was listed. If not, further backups may exist.
        guests: the selected guests, sorted by VMID.
    """

    scope = "backup storages"

    selector: str
    complete: bool
    guests: tuple[GuestBackups, ...]

    @property
    def names(self) -> Iterator[str]:
        """The volume IDs that ``-o name`` prints."""
        return (backup.volid for guest in self.guests for backup in guest.backups)
