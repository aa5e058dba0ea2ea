"""Procedures that add, remove and change corosync links, with their in-memory clusters and expected results."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path
from typing import Any

from pvefleet.features.corosync.change_links import AddLink, ChangeLink, RemoveLink
from pvefleet.features.corosync.link_findings import AddressProbe
from tests.support.conf_stage import make_conf_stage
from tests.support.in_memory.stage import Stage
from tests.support.in_memory.world import World

NAMES = ("pve01", "pve02", "pve03")
EXTRA_LINK_ADDRESSES = {name: f"10.78.0.{number}" for number, name in enumerate(NAMES, 1)}
NEW_ADDRESSES = {name: f"10.79.0.{number}" for number, name in enumerate(NAMES, 1)}


def ignore_command(_stage: object, _name: str, _argv: list[str]) -> None:
    """Ignore a native command. The shims have already applied its effect to the files."""


def successful_address_probe() -> AddressProbe:
    """Return the probe result of nodes that have addresses in all three test networks, and reach each other on all."""
    configured = {name: tuple(f"10.{net}.0.{number}" for net in (77, 78, 79)) for number, name in enumerate(NAMES, 1)}
    answered = tuple(
        (name, address) for name in NAMES for peer in NAMES if peer != name for address in configured[peer]
    )
    return AddressProbe(configured, answered, dict.fromkeys(NAMES, "3.1.9"))


@dataclass(frozen=True)
class LinkChangeCase:
    """A link change, its initial state and its expected result.

    Attributes:
        procedure: the procedure that makes the change.
        links: the number of links before the change.
        after: the first three octets of each link's addresses after the change.
        version: the final ``config_version``. Between two reloads, one version is reserved for rolling back the first.
    """

    procedure: Any
    links: int
    after: dict[int, str]
    version: int

    @property
    def before(self) -> dict[int, str]:
        return {link: f"10.{77 + link}.0" for link in range(self.links)}


CHANGES = {
    "add": LinkChangeCase(
        AddLink(link=1, asked=successful_address_probe(), addresses=NEW_ADDRESSES), 1, {0: "10.77.0", 1: "10.79.0"}, 4
    ),
    "remove": LinkChangeCase(RemoveLink(link=1, asked=successful_address_probe()), 2, {0: "10.77.0"}, 4),
    "change": LinkChangeCase(
        ChangeLink(link=1, asked=successful_address_probe(), addresses=NEW_ADDRESSES),
        2,
        {0: "10.77.0", 1: "10.79.0"},
        6,
    ),
    "change the only one": LinkChangeCase(
        ChangeLink(
            link=0,
            asked=successful_address_probe(),
            addresses=NEW_ADDRESSES,
            over=1,
            over_addresses=EXTRA_LINK_ADDRESSES,
        ),
        1,
        {0: "10.79.0", 1: "10.78.0"},
        8,
    ),
}


def make_link_change_stage(directory: Path, change: LinkChangeCase) -> Stage:
    return make_conf_stage(directory, World(3, links=change.links))


RECONNECT = AddLink(link=1, asked=successful_address_probe(), addresses={}, usual=EXTRA_LINK_ADDRESSES)


def world_with_dead_link(count: int = 2) -> World:
    """Return nodes whose only corosync link is dead, and that share a second network. VM 100 runs on pve01."""
    world = World(count, links=1)
    world.use_conf()
    world.vm(100, "pve01", status="running")
    world.link_addresses, world.links = world.running_links(), 2
    world.cut |= {(name, 0) for name in NAMES[1:count]}
    return world


def make_dead_link_stage(directory: Path) -> Stage:
    return Stage(directory, world_with_dead_link())


def change_both_copies(world: World) -> None:
    """Both nodes have written to /etc/pve with forced quorum. The copy of pve01 prevails."""
    world["pve01"].database_entries = [("storage.cfg", 30, 2000), ("user.cfg", 2, 1000)]
    world["pve02"].database_entries = [("storage.cfg", 1, 1000), ("user.cfg", 20, 2000)]
