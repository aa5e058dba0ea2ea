"""The premise of a restore. Run journals store these fields."""

from __future__ import annotations

from dataclasses import dataclass, field

from pvefleet.features.guests.backup.hold import HeldFor
from pvefleet.features.guests.backup.other_site import SiteLink
from pvefleet.features.guests.steps.guest_lanes import PlacedGuest
from pvefleet.model.guests.guest import TYPE_LABELS


@dataclass(frozen=True, slots=True)
class OldVolume:
    """A ZFS volume or replica of the original guest, and its new name *aside*, which belongs to no guest."""

    node: str
    dataset: str
    aside: str
    reservation: int = 0
    """The ``refreservation`` of a thick volume, in bytes. It is released while the volume is set aside."""


@dataclass(frozen=True, slots=True)
class OldConfig:
    """The configuration of the original guest.

    Attributes:
        pve_node: the name of *node* in /etc/pve.
        offline: the node is confirmed down.
    """

    node: str
    pve_node: str
    type: str
    offline: bool = False


@dataclass(frozen=True, slots=True)
class WayBack:
    """What is recorded for the failback of a guest whose node is down.

    Attributes:
        volumes: the IDs of the guest's local volumes on that node.
        keeps_start: the guest is owed a start, even if the restore does not start it.
        failed_at: when the node left the membership.
        staying: the node's other guests that should be running.
        target: the cluster's name of the guest's new node.
        home: the node to fail back to, if an earlier rescue has brought the guest to the failed node.
    """

    volumes: tuple[str, ...]
    keeps_start: bool
    failed_at: int = 0
    staying: tuple[int, ...] = ()
    target: str = ""
    home: str = ""


@dataclass(frozen=True, slots=True)
class RestoredGuest:
    """The plan for one guest.

    Attributes:
        original: the VMID of the backup, which differs from *vmid* for a copy.
        node: the target node.
        old: None if the guest has no configuration.
        unsaved: the option and volume ID of each disk of the original whose data is not in the backup.
        other_storages: the storages other than ZFS that the old configuration uses.
        targets: each storage that receives disks, with its parent dataset, which is empty unless it is a ZFS storage.
        shared: the shared storages that receive disks.
        needs_hold: the guest is not completely held yet, and has settings that a hold disables.
        was_held: the guest is held already, at least in part.
        keep_held: what the release leaves out, as for :func:`pvefleet.features.guests.backup.hold.release_step`.
        released_jobs: the replication jobs that the release may enable.
        enables_ha: the guest is started although its HA resource is stopped or disabled, so that state changes.
        order, pause: the guest's startup order, and the seconds to wait after its start.
        media: the drives that hold an ISO image, each with the image.
        is_restored: an earlier run with the same options has restored the guest, so only its start and release remain.
        skips_verification: the restore changes no original and finds a damaged archive itself.
        link: set if the guest belongs to another cluster. It is then held for that cluster until it is started.
        held_for: the hold of such a guest.
        interim_hold: the hold of an existing guest until it is replaced; None keeps the one that it has.
        is_template: the guest cannot run, so it is released without a start.
        is_takeover: the guest is recorded as taken over. A guest that returns to its own cluster is not.
        earlier_key: the key of the earlier run that has restored the guest, if that was another command.
        owed_start: why a guest that should run is not started, unless a part of its hold already stays in the status.
        way_back: None if no failback is recorded.
    """

    vmid: int
    original: int
    type: str
    node: str
    old: OldConfig | None = None
    volumes: tuple[OldVolume, ...] = ()
    unsaved: tuple[tuple[str, str], ...] = ()
    other_storages: tuple[str, ...] = ()
    targets: tuple[tuple[str, str], ...] = ()
    shared: tuple[str, ...] = ()
    needs_hold: bool = False
    was_held: bool = False
    keep_held: tuple[str, ...] = ()
    released_jobs: tuple[str, ...] = ()
    enables_ha: bool = False
    start: bool = False
    order: int | None = None
    pause: int = 0
    media: tuple[tuple[str, str], ...] = ()
    is_restored: bool = False
    skips_verification: bool = False
    link: SiteLink | None = None
    held_for: HeldFor | None = None
    interim_hold: HeldFor | None = None
    is_template: bool = False
    is_takeover: bool = False
    earlier_key: str = ""
    owed_start: str = ""
    way_back: WayBack | None = field(default=None, compare=False)

    @property
    def label(self) -> str:
        """Such as ``VM 100``."""
        return f"{TYPE_LABELS[self.type]} {self.vmid}"

    @property
    def place(self) -> PlacedGuest:
        """The guest on its target node."""
        return PlacedGuest(self.vmid, self.type, self.node)

    @property
    def needs_release(self) -> bool:
        """Whether the guest is held during its restore."""
        return self.needs_hold or self.was_held

    @property
    def stays_held(self) -> bool:
        """Whether the guest remains held for another cluster after its restore."""
        return self.link is not None and not (self.start or self.is_template)

    @property
    def has_aside_step(self) -> bool:
        """Whether more is set aside than a configuration on the target node, which the restore script moves itself."""
        return bool(self.volumes) or (self.old is not None and self.old.node != self.node)


@dataclass(frozen=True, slots=True)
class Premise:
    """The guests to restore, in startup order, and the excluded guests, each with the code of its finding."""

    guests: tuple[RestoredGuest, ...]
    blocked: tuple[tuple[int, str], ...] = ()
