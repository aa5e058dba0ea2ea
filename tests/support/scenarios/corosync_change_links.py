"""Setup and helpers that tests/corosync/test_change_links.py shares with other tests."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path
from typing import Any

from pvefleet.corosync.change_links import AddLink, ChangeLink, RemoveLink
from pvefleet.corosync.link_findings import AddressProbe
from tests.support.conf_stage import ConfStage
from tests.support.world import World

NAMES = ("pve01", "pve02", "pve03")
BESIDE = {name: f"10.78.0.{number}" for number, name in enumerate(NAMES, 1)}
NEW = {name: f"10.79.0.{number}" for number, name in enumerate(NAMES, 1)}


def nothing(_stage: object, _name: str, _argv: list[str]) -> None:
    """Native commands do nothing here beyond what the files show."""


def asked() -> AddressProbe:
    """What nodes say that have every address a test may want, and reach each other on all of them."""
    configured = {name: tuple(f"10.{net}.0.{number}" for net in (77, 78, 79)) for number, name in enumerate(NAMES, 1)}
    answered = tuple((name, address) for name in NAMES for one in NAMES if one != name for address in configured[one])
    return AddressProbe(configured, answered, dict.fromkeys(NAMES, "3.1.9"))


@dataclass(frozen=True)
class Change:
    """A change, the cluster it is made to, and what is there afterwards.

    Attributes:
        procedure: what is done.
        links: how many there are before.
        after: link to the third number of its addresses, where it is through.
        version: the configuration's then; between two reloads one number is left for taking back the first.
    """

    procedure: Any
    links: int
    after: dict[int, str]
    version: int

    @property
    def before(self) -> dict[int, str]:
        return {link: f"10.{77 + link}.0" for link in range(self.links)}


CHANGES = {
    "add": Change(AddLink(link=1, asked=asked(), addresses=NEW), 1, {0: "10.77.0", 1: "10.79.0"}, 4),
    "remove": Change(RemoveLink(link=1, asked=asked()), 2, {0: "10.77.0"}, 4),
    "change": Change(ChangeLink(link=1, asked=asked(), addresses=NEW), 2, {0: "10.77.0", 1: "10.79.0"}, 6),
    "change the only one": Change(
        ChangeLink(link=0, asked=asked(), addresses=NEW, over=1, over_addresses=BESIDE),
        1,
        {0: "10.79.0", 1: "10.78.0"},
        8,
    ),
}


def staged(folder: Path, change: Change) -> ConfStage:
    return ConfStage(folder, World(3, links=change.links), nothing)
