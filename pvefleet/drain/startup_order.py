"""In which order guests are started and shut down: by ``startup: order=,up=,down=`` of their configurations.

Proxmox VE starts by rising numbers, and those without one last; it shuts down the other way round. It does so on each
node by itself; here a number means the same on all nodes, and one waits for the one before it everywhere.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field
from itertools import groupby

from pvefleet.guests.guest_startup import Startup
from pvefleet.ha.guest_steps import HaSettings

_WITHOUT = "without"


@dataclass(frozen=True, slots=True)
class SiteGuest:
    """A guest that runs before the site goes off; *ha* is what HA is to do with it, None where it is none of HA's."""

    vmid: int
    type: str
    node: str
    name: str = ""
    startup: Startup = field(default_factory=Startup)
    ha: HaSettings | None = None


@dataclass(frozen=True, slots=True)
class StartGroup:
    """Guests that are started, or shut down, at the same time; *name* is their number, or ``without``."""

    name: str
    guests: tuple[SiteGuest, ...]

    @property
    def shown(self) -> str:
        """What a plan calls them, behind their number."""
        return "without a startup order" if self.name == _WITHOUT else f"with startup order {self.name}"


def start_groups(guests: Iterable[SiteGuest]) -> tuple[StartGroup, ...]:
    """Return the guests in the order in which they are started."""

    def number(guest: SiteGuest) -> tuple[bool, int]:
        return guest.startup.order is None, guest.startup.order or 0

    ordered = sorted(guests, key=lambda one: (number(one), one.vmid))
    return tuple(
        StartGroup(_WITHOUT if last else str(order), tuple(some))
        for (last, order), some in groupby(ordered, key=number)
    )
