"""The guests of a cluster shutdown or start, and their groups in startup order.

The guests that provide a storage or the QDevice start first.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace

from pvefleet.features.guests.providers import current_providers, find_providers
from pvefleet.features.guests.startup import Position, Startup, Wave, start_waves, startup_of, stop_waves
from pvefleet.features.guests.steps.guest_lanes import PlacedGuest
from pvefleet.features.guests.storages import storages_of
from pvefleet.features.ha.resource_steps import HaSettings
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests.guest import Guest


@dataclass(frozen=True, slots=True)
class ClusterGuest:
    """A guest that is running before the cluster shutdown.

    Attributes:
        ha: its HA settings, or None for a non-HA guest.
        provider_level: above 0 if the guest provides a storage or the QDevice. A higher level starts earlier,
            whatever the startup order. Always 0 in the runs of older releases.
        serves: the storages that the guest provides for the disks of running guests.
        identity: tells the guest from a later one with its VMID. Empty after an emergency shutdown, and in the runs
            of older releases.
    """

    vmid: int
    type: str
    node: str
    name: str = ""
    startup: Startup = field(default_factory=Startup)
    ha: HaSettings | None = None
    provider_level: int = field(default=0, compare=False)
    serves: tuple[str, ...] = field(default=(), compare=False)
    identity: Mapping[str, str] = field(default_factory=dict, compare=False)

    @classmethod
    def of(cls, guest: Guest) -> ClusterGuest:
        """Return *guest* with its name and its ``startup`` option."""
        return cls(guest.vmid, guest.type, guest.node, guest.known_name, startup_of(guest.conf))

    @property
    def place(self) -> PlacedGuest:
        """The guest on its node."""
        return PlacedGuest(self.vmid, self.type, self.node)


StartGroup = Wave[ClusterGuest]


def start_groups(guests: Sequence[ClusterGuest]) -> tuple[StartGroup, ...]:
    """Return the guests in the order in which they are started."""
    return tuple(group for level in _levels(guests)[::-1] for group in start_waves(level, _position))


def shutdown_groups(guests: Sequence[ClusterGuest]) -> tuple[StartGroup, ...]:
    """Return the guests in the order in which they are shut down."""
    return tuple(group for level in _levels(guests) for group in stop_waves(level, _position))


def provider_level(group: StartGroup) -> int:
    """Return the level that all guests of the group have."""
    return group.guests[0].provider_level


def group_name(group: StartGroup) -> str:
    """Return the group's name in step IDs."""
    name, level = group.name("without"), provider_level(group)
    return f"provider{level}-{name}" if level else name


def _levels(guests: Sequence[ClusterGuest]) -> list[list[ClusterGuest]]:
    levels = sorted({guest.provider_level for guest in guests})
    return [[guest for guest in guests if guest.provider_level == level] for level in levels]


def _position(guest: ClusterGuest) -> Position:
    return Position(guest.vmid, guest.node, guest.startup.order, guest.startup.up)


def with_provider_levels(cluster: Cluster, guests: Sequence[ClusterGuest]) -> tuple[ClusterGuest, ...]:
    """Return *guests* with the level and the storages of each provider among them."""
    known = cluster.guests_by_vmid
    present = [known[guest.vmid] for guest in guests if guest.vmid in known]
    providers = find_providers(cluster, present)
    owners = {name: provider.vmid for name, provider in providers.storages.items() if provider.vmid is not None}
    levels = dict.fromkeys(owners.values(), 1)
    if providers.qdevice and providers.qdevice.vmid is not None:
        levels[providers.qdevice.vmid] = 1
    if not levels:
        return tuple(guests)
    # A provider ranks above the providers that have a disk on its storage. The number of rounds limits a cycle.
    for _ in range(len(levels)):
        for vmid in tuple(levels):
            for owner in {owners[name] for name in storages_of(known[vmid].conf) if name in owners} - {vmid}:
                levels[owner] = max(levels[owner], levels[vmid] + 1)
    used = {name for guest in present for name in storages_of(guest.conf)}
    serves = {vmid: tuple(sorted(name for name in owners if owners[name] == vmid and name in used)) for vmid in levels}
    return tuple(
        replace(guest, provider_level=levels[guest.vmid], serves=serves[guest.vmid]) if guest.vmid in levels else guest
        for guest in guests
    )


def providing_nodes(cluster: Cluster) -> set[str]:
    """Return the nodes that serve a storage. Other nodes cannot unmount that storage once its server is off."""
    return {provider.node for provider in current_providers(cluster).storages.values() if provider.vmid is None}
