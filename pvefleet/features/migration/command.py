"""Validate the options of ``guest.migrate``, its variants and ``ha.migrate``, and build the procedure."""

from __future__ import annotations

from typing import TypeVar

from pvefleet.cli.fleet import Fleet
from pvefleet.core.errors import UsageError
from pvefleet.features.failover.command import listed_node
from pvefleet.features.guests.placement.storage_map import StorageMap
from pvefleet.features.guests.selector import parse
from pvefleet.features.migration.discard_failback import DiscardFailback
from pvefleet.features.migration.migrate_and_failback import Failback, Migrate, Switchover

T = TypeVar("T", Migrate, Switchover, Failback)


def build_migration(fleet: Fleet, kind: type[T], *, to: str, guests: str, target_storage: str = "") -> T:
    """Return a procedure of class *kind* that moves *guests* to the node *to*, which only ``Migrate`` may omit."""
    if to or kind.name != "guest.migrate":
        to = listed_node(fleet, "to", to, "specify the target node")
    if not guests:
        raise UsageError("--guests: specify the guests to move", hint="for example: --guests 100,200-220,web*")
    parse(guests)
    return kind(to, guests, storage_map=StorageMap.parse(target_storage))


def failback(fleet: Fleet, *, to: str, guests: str, discard: bool) -> Failback | DiscardFailback:
    """Return the procedure of ``guest.failback``."""
    procedure = build_migration(fleet, Failback, to=to, guests=guests)
    return DiscardFailback(procedure.to, guests) if discard else procedure
