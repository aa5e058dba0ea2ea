"""Whatever a node is called on its machine, in hosts.toml and in the cluster: it is judged as with plain names."""

from __future__ import annotations

import json
import re
from collections.abc import Callable
from dataclasses import asdict, dataclass, replace
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from pvefleet.core.errors import UnreachableReason
from pvefleet.core.inventory import Inventory
from pvefleet.engine import planning
from pvefleet.engine.procedure import Procedure
from pvefleet.facts.certificates import CERTIFICATES
from pvefleet.facts.cluster import RawFacts
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.guest_configs import GUEST_CONFIGS
from pvefleet.facts.guests import GUESTS
from pvefleet.facts.ha import HA
from pvefleet.facts.health import HEALTH
from pvefleet.facts.replication import REPLICATION
from pvefleet.facts.section import Section
from pvefleet.fleet.inventory import load_inventory
from pvefleet.guests.listing import guest_list
from pvefleet.guests.selector import parse
from pvefleet.ha.checks import ha_report
from pvefleet.membership.remove import RemoveNode
from pvefleet.membership.reset import ResetNode
from pvefleet.replication.status_and_list import replication_report
from pvefleet.snapshots.create import CreateSnapshots
from pvefleet.status.check import check_report
from pvefleet.status.reports import status_report
from tests.support.ha_world import HaWorld
from tests.support.replication_world import ReplicationWorld


@dataclass(frozen=True)
class Name:
    """What a node's kernel says, its key in hosts.toml, and ``pve_name`` there; None where that is left out."""

    host: str
    key: str
    stated: str | None

    @property
    def pve(self) -> str:
        """What Proxmox VE calls it."""
        return self.host.split(".")[0]


def names(number: int) -> st.SearchStrategy[Name]:
    """Host names with and without capitals and a domain; keys that are the name, the full name, or another."""
    domains = st.sampled_from(("", ".lab.test", ".Example.NET"))
    own = st.sampled_from([f"pve{number:02d}", f"PVE{number:02d}", f"Pve{number:02d}"])

    def keyed(short: str, host: str, domain: str, alias: str) -> Name:
        return Name(short + host, alias or short + domain, short + domain if alias else None)

    return st.builds(keyed, own, domains, domains, st.sampled_from(("", f"box-{number}")))


PLAIN = tuple(Name(f"pve{number:02d}", f"pve{number:02d}", None) for number in (1, 2, 3))
NAMES = st.tuples(names(1), names(2), names(3))


class NamedWorld(ReplicationWorld, HaWorld):
    """Three nodes with guests, which hosts.toml lists by these names."""

    def __init__(self, called: tuple[Name, ...]) -> None:
        self._given = called
        super().__init__(len(called))
        self.inventory = inventory(called)
        for node, name in zip(self.nodes.values(), called, strict=True):
            node.hostname = name.host
        self.first, self.second, self.third = self.nodes
        self.vm(100, self.first, status="running")
        self.vm(101, self.second)
        self.ct(102, self.third)
        self.cfg = f"local: 100-0\n\ttarget {self.second}\n\nlocal: 102-0\n\ttarget {self.first}\n"

    def called(self, nodeid: int) -> str:
        return self._given[nodeid - 1].pve

    def look(self, *sections: Section, here: str = "") -> RawFacts:
        listed = tuple((entry.name, entry.pve_name) for entry in self.inventory.nodes)
        return replace(super().look(*sections, here=here), nodes=listed)


def inventory(called: tuple[Name, ...]) -> Inventory:
    text = ""
    for number, name in enumerate(called, 1):
        text += f'[clusters.lab.nodes."{name.key}"]\naddress = "192.0.2.{number}"\n'
        text += f'pve_name = "{name.stated}"\n' if name.stated else ""
    with TemporaryDirectory() as folder:
        path = Path(folder, "hosts.toml")
        path.write_text(text)
        return load_inventory(path)


def well(_world: NamedWorld) -> None:
    """Nothing is wrong."""


def one_is_dead(world: NamedWorld) -> None:
    world.kill(world.second)


def one_is_cut_off(world: NamedWorld) -> None:
    world[world.third].part = 1
    world[world.second].unreachable = UnreachableReason.AUTH_REJECTED


def one_was_removed(world: NamedWorld) -> None:
    """It has booted again with what it had of the cluster."""
    node = world[world.third]
    for source in ("conf-local", "conf-cluster"):
        node.overrides[source] = (0, world._conf(2), "")
    node.overrides["authkey"] = (0, "a" * 64 + "  /etc/corosync/authkey\n", "")
    node.corosync, node.pmxcfs = "stopped", "read-only"
    world.alone.add(world.third)


def planned(procedure: Callable[[NamedWorld], Procedure[Any]]) -> Callable[[NamedWorld], object]:
    def judge(world: NamedWorld) -> object:
        made = procedure(world)
        return planning.plan(made, world.facts(*(one for one in made.reads if isinstance(one, Section))), ()).report

    return judge


def reported(report: Callable[[ClusterFacts], object], *sections: Section) -> Callable[[NamedWorld], object]:
    return lambda world: report(world.facts(*sections))


def third(world: NamedWorld) -> str:
    return world.inventory.nodes[2].name


JUDGEMENTS: dict[str, Callable[[NamedWorld], object]] = {
    "status": reported(status_report),
    "check": reported(check_report, GUESTS, HEALTH, CERTIFICATES, REPLICATION),
    "guests": reported(lambda facts: guest_list(facts, parse("@all")), GUESTS, GUEST_CONFIGS),
    "ha": reported(ha_report, HA),
    "replication": reported(replication_report, REPLICATION, GUEST_CONFIGS, GUESTS, HA),
    "snapshot": planned(lambda _: CreateSnapshots("@all", "before")),
    "reset": planned(lambda world: ResetNode(third(world))),
    "remove": planned(lambda world: RemoveNode((third(world),))),
}


def plainly(report: object, called: tuple[Name, ...]) -> Any:
    """Return a report with plain names in the place of the others, and whatever may follow their order sorted."""
    text = json.dumps(asdict(report), default=str)  # type: ignore[call-overload]
    plain = {
        one: usual.key for name, usual in zip(called, PLAIN, strict=True) for one in (name.host, name.key, name.pve)
    }
    known = "|".join(re.escape(one) for one in sorted(plain, key=len, reverse=True))
    return in_order(json.loads(re.sub(known, lambda match: plain[match[0]], text)))


def in_order(value: Any) -> Any:
    if isinstance(value, dict):
        return {key: in_order(one) for key, one in value.items()}
    if isinstance(value, str):
        return sorted(re.split(r"[, ]+", value))
    return sorted(map(in_order, value), key=json.dumps) if isinstance(value, list) else value


@pytest.mark.slow
@pytest.mark.parametrize("judge", JUDGEMENTS.values(), ids=JUDGEMENTS)
@pytest.mark.parametrize("happens", [well, one_is_dead, one_is_cut_off, one_was_removed])
@given(called=NAMES)
@settings(max_examples=8)
def test_names_change_no_judgement(
    judge: Callable[[NamedWorld], object], happens: Callable[[NamedWorld], None], called: tuple[Name, ...]
) -> None:
    usual, other = NamedWorld(PLAIN), NamedWorld(called)
    happens(usual)
    happens(other)

    assert plainly(judge(other), called) == plainly(judge(usual), PLAIN)
