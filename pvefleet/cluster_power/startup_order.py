"""The guests of a cluster shutdown or start, and their groups in startup order."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field

from pvefleet.guests.startup import Position, Startup, Wave, start_waves, stop_waves
from pvefleet.ha.resource_steps import HaSettings


@dataclass(frozen=True, slots=True)
class ClusterGuest:
    """A guest that is running before the cluster shutdown. *ha* holds its HA settings, or None for a non-HA guest."""

    vmid: int
    type: str
    node: str
    name: str = ""
    startup: Startup = field(default_factory=Startup)
    ha: HaSettings | None = None


StartGroup = Wave[ClusterGuest]


def start_groups(guests: Iterable[ClusterGuest]) -> tuple[StartGroup, ...]:
    """Return the guests in the order in which they are started."""
    return start_waves(guests, _position)


def shutdown_groups(guests: Iterable[ClusterGuest]) -> tuple[StartGroup, ...]:
    """Return the guests in the order in which they are shut down."""
    return stop_waves(guests, _position)


def group_name(group: StartGroup) -> str:
    """Return the group's name in step IDs."""
    return group.name("without")


def describe_order(group: StartGroup) -> str:
    """Return the group's description in a plan, which follows the number of guests."""
    return "without a startup order" if group.order is None else f"with startup order {group.order}"


def _position(guest: ClusterGuest) -> Position:
    return Position(guest.vmid, guest.node, guest.startup.order, guest.startup.up)
