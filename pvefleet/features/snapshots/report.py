"""The reports of ``snapshot.list``, ``snapshot.config`` and ``snapshot.orphans``."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from enum import StrEnum

from pvefleet.core.errors import ExitCode
from pvefleet.core.formatting import count
from pvefleet.core.report import ClusterReport


@dataclass(frozen=True, slots=True)
class SnapshotConfigReport:
    """The configuration that a guest had when a snapshot was taken.

    Attributes:
        cluster: the cluster's name.
        vmid: the guest's VMID.
        node: the node that owns the guest.
        snapshot: the snapshot's name.
        options: pairs of key and value, sorted by key.
        diff: what a rollback would change (``-`` current value, ``+`` snapshot's value); null if not requested.
        taken_at: when the nodes were read, UTC ISO 8601.
    """

    cluster: str
    vmid: int
    node: str
    snapshot: str
    options: tuple[tuple[str, str], ...]
    diff: tuple[str, ...] | None
    taken_at: str

    @property
    def exit_code(self) -> ExitCode:
        """Always 0."""
        return ExitCode.OK


class OrphanKind(StrEnum):
    """The reason why a snapshot is an orphan."""

    NO_ENTRY = "no-entry"
    """The snapshot is on a disk, but not in the guest's configuration."""
    NO_GUEST = "no-guest"
    """The snapshot belongs to a guest that does not exist."""
    NO_JOB = "no-job"
    """The snapshot belongs to a replication job that does not exist."""
    NO_DISK = "no-disk"
    """The snapshot is in the guest's configuration, but missing on a disk."""


@dataclass(frozen=True, slots=True)
class Orphan:
    """An orphaned snapshot of one disk.

    Attributes:
        kind: what is missing.
        node: the node that has the disk.
        vmid: the guest's VMID.
        dataset: the disk, as a ZFS dataset or as a volume such as ``local-lvm:vm-100-disk-0``; or the volume that holds
            a snapshot's RAM, ``vm-100-state-NAME``.
        snapshot: the snapshot's name.
        bytes: the space that deleting it would free; null if the size was not read or nothing is on the disk.
        command: the command that removes it, to be run on its node; empty unless the removal is proven safe.
        kept_for: the tools, such as ``syncoid``, whose snapshots on the same volume are why no command is given.
        doubt: why there is no *command*; otherwise empty.
        inspection: if there is no *command*, a command that shows the orphan or what refers to it; otherwise empty.
    """

    kind: OrphanKind
    node: str
    vmid: int
    dataset: str
    snapshot: str
    bytes: int | None
    command: str
    kept_for: tuple[str, ...] = ()
    doubt: str = ""
    inspection: str = ""


@dataclass(frozen=True, slots=True)
class ExternalSnapshots:
    """The snapshots that another tool keeps of one ZFS volume. They are not orphans.

    Attributes:
        owner: ``sanoid``, ``syncoid``, ``pve-zsync``, ``zrepl`` or ``zfs-auto-snapshot``, as inferred from the names.
        node: the node that has the volume.
        vmid: the VMID in the volume's name. On a standby, the guest may belong to another cluster.
        dataset: the volume.
        snapshots: the names of the snapshots, oldest first.
    """

    owner: str
    node: str
    vmid: int
    dataset: str
    snapshots: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class OrphansReport(ClusterReport):
    """Snapshots that exist only on a disk or only in a configuration.

    A node counts as read only if it reported the contents of its disks. Any orphan makes the result a warning.

    Attributes:
        orphans: the orphans, ordered by guest.
        external: the snapshots of other tools, ordered by guest. They do not affect the exit code.
    """

    scope = "snapshots"

    orphans: tuple[Orphan, ...]
    external: tuple[ExternalSnapshots, ...] = ()

    @property
    def other_problem(self) -> str:
        """The number of orphans as text. Orphans are listed separately and are not findings."""
        return count(len(self.orphans), "orphaned snapshot") if self.orphans else ""


class SnapshotState(StrEnum):
    """Whether a snapshot is complete."""

    COMPLETE = "complete"
    MAKING = "making"
    """Its creation has started but not finished (``snapstate: prepare``)."""
    DELETING = "deleting"
    """Its deletion has started but not finished (``snapstate: delete``)."""
    OTHER = "other"
    """The configuration has another state, which is given in ``snapstate``."""


class SnapshotOrigin(StrEnum):
    """What created a snapshot, as inferred from its name."""

    MANUAL = "manual"
    """The name does not indicate a tool."""
    AUTOMATIC = "automatic"
    """A schedule: the name is ``auto…`` with a timestamp."""
    REPLICATION = "replication"
    MIGRATION = "migration"
    BACKUP = "backup"
    """``vzdump`` of a container. The snapshot exists only during a backup, unless a backup left it behind."""
    TEMPLATE = "template"
    """``__base__``, on which linked clones are based."""


@dataclass(frozen=True, slots=True)
class ListedSnapshot:
    """One snapshot.

    Attributes:
        name: the snapshot's name.
        parent: the parent snapshot; null if there is none or it does not exist.
        depth: the number of ancestors.
        taken_at: the creation time in UTC ISO 8601; null if the configuration has none.
        age_seconds: the age when the nodes were read; negative if the clocks disagree.
        ram: whether the snapshot includes the guest's RAM.
        bytes: the space that deleting it would free, including saved RAM; null if the storage does not report it.
        state: whether the snapshot is complete.
        snapstate: the value in the configuration; empty for a complete snapshot.
        at_work: for an incomplete snapshot, whether a task is running on the guest; null if unknown.
        origin: see :class:`SnapshotOrigin`.
        description: the snapshot's description.
    """

    name: str
    parent: str | None
    depth: int
    taken_at: str | None
    age_seconds: int | None
    ram: bool
    bytes: int | None
    state: SnapshotState
    snapstate: str
    at_work: bool | None
    origin: SnapshotOrigin
    description: str


@dataclass(frozen=True, slots=True)
class GuestSnapshots:
    """A guest with its snapshots.

    Attributes:
        vmid: the guest's VMID.
        type: ``qemu`` or ``lxc``.
        name: the guest's name; empty if it has none, null if unknown.
        node: the node that owns its configuration.
        config_from: the node from which the configuration was read; empty if it was not read.
        lock: the guest's lock; empty if it is not locked, null if the configuration was not read.
        current_parent: the parent snapshot of the current state (``current`` in the native lists); null if it has none.
        snapshots: the snapshots, with parents before children and siblings by age; null if the configuration was not
            read.
    """

    vmid: int
    type: str
    name: str | None
    node: str
    config_from: str
    lock: str | None
    current_parent: str | None
    snapshots: tuple[ListedSnapshot, ...] | None


@dataclass(frozen=True, slots=True)
class SnapshotListReport(ClusterReport):
    """The result of ``snapshot.list``.

    Attributes:
        selector: the guest selector.
        guests_total: the number of known guests in the cluster.
        snapshots_total: the number of snapshots of the selected guests.
        ram_total: the number of those snapshots that include RAM.
        guests: the selected guests, ordered by VMID, including those without snapshots.
    """

    scope = "snapshots"

    selector: str
    guests_total: int
    snapshots_total: int
    ram_total: int
    guests: tuple[GuestSnapshots, ...]

    @property
    def names(self) -> Iterator[str]:
        """The lines that ``-o name`` prints."""
        return (f"{guest.vmid} {snapshot.name}" for guest in self.guests for snapshot in guest.snapshots or ())
