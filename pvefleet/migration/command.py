"""``guest.migrate``, ``guest.switchover`` and ``guest.failback``: validate the options and build the procedure."""

from __future__ import annotations

from typing import TypeVar

from pvefleet.core.errors import UsageError
from pvefleet.failover.command import listed_node
from pvefleet.fleet.fleet import Fleet
from pvefleet.guests.selector import parse
from pvefleet.migration.migrate import Failback, Migrate, Switchover

T = TypeVar("T", Migrate, Switchover, Failback)


def build_migration(fleet: Fleet, kind: type[T], *, to: str, guests: str) -> T:
    """Return a procedure of class *kind* that moves *guests* to the node *to*, which only ``Migrate`` may omit."""
    if to or kind.name != "guest.migrate":
        to = listed_node(fleet, "to", to, "specify the target node")
    if not guests:
        raise UsageError("--guests: specify the guests to move", hint="for example: --guests 100,200-220,web*")
    parse(guests)
    return kind(to, guests)
