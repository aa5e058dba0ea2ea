"""The order in which guests are started and shut down, from ``startup: order=,up=,down=`` in their configuration.

Proxmox VE starts guests in ascending order, with unordered guests last, and shuts them down in reverse. It does this on
each node separately. Here the order applies across the cluster: each group waits for the previous group on all nodes.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field
from itertools import groupby

from pvefleet.guests.startup import Startup
from pvefleet.ha.resource_steps import HaSettings

_WITHOUT = "without"


@dataclass(frozen=True, slots=True)
class ClusterGuest:
    """A guest that is running before the cluster shutdown. *ha* holds its HA settings, or None for a non-HA guest."""

    vmid: int
    type: str
    node: str
    name: str = ""
    startup: Startup = field(default_factory=Startup)
    ha: HaSettings | None = None


@dataclass(frozen=True, slots=True)
class StartGroup:
    """Guests that are started or shut down at the same time. *name* is their startup order, or ``without``."""

    name: str
    guests: tuple[ClusterGuest, ...]

    @property
    def shown(self) -> str:
        """The group's description in a plan, which follows the number of guests."""
        return "without a startup order" if self.name == _WITHOUT else f"with startup order {self.name}"


def start_groups(guests: Iterable[ClusterGuest]) -> tuple[StartGroup, ...]:
    """Return the guests in the order in which they are started."""

    def number(guest: ClusterGuest) -> tuple[bool, int]:
        return guest.startup.order is None, guest.startup.order or 0

    ordered = sorted(guests, key=lambda guest: (number(guest), guest.vmid))
    return tuple(
        StartGroup(_WITHOUT if last else str(order), tuple(members))
        for (last, order), members in groupby(ordered, key=number)
    )
