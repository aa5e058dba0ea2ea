"""Reports and plans do not depend on how a node is named in its host name, in hosts.toml and in the cluster."""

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
from pvefleet.engine.planning import plan_reads
from pvefleet.engine.procedure import Procedure
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.guests.configs import GUEST_CONFIGS
from pvefleet.facts.guests.listing import GUESTS
from pvefleet.facts.guests.replication import REPLICATION
from pvefleet.facts.host.health import HEALTH
from pvefleet.facts.pve.ha import HA
from pvefleet.facts.section import Section
from pvefleet.features.certificates.sources.certificates import CERTIFICATES
from pvefleet.features.guests.listing import guest_list
from pvefleet.features.guests.selector import parse
from pvefleet.features.ha.checks import ha_report
from pvefleet.features.membership.remove import RemoveNode
from pvefleet.features.membership.reset import ResetNode
from pvefleet.features.replication.status import replication_report
from pvefleet.features.snapshots.create import CreateSnapshots
from pvefleet.features.status.check import check_report
from pvefleet.features.status.reports import status_report
from pvefleet.model.cluster import reconcile
from pvefleet.transport.inventory import load_inventory
from tests.support.in_memory.state.storages import ALL_STORAGES
from tests.support.in_memory.world import World


@dataclass(frozen=True)
class Name:
    """The names of one node.

    Attributes:
        host: the host name that the kernel reports.
        key: the node's key in hosts.toml.
        stated: ``pve_name`` in hosts.toml, or None if it is omitted.
    """

    host: str
    key: str
    stated: str | None

    @property
    def pve(self) -> str:
        """Return the node's name in Proxmox VE."""
        return self.host.split(".")[0]


def names(number: int) -> st.SearchStrategy[Name]:
    """Generate host names with and without capitals and a domain. The key is the short name, an FQDN or an alias."""
    domains = st.sampled_from(("", ".lab.test", ".Example.NET"))
    short_names = st.sampled_from([f"pve{number:02d}", f"PVE{number:02d}", f"Pve{number:02d}"])

    def make_name(short: str, host: str, domain: str, alias: str) -> Name:
        return Name(short + host, alias or short + domain, short + domain if alias else None)

    return st.builds(make_name, short_names, domains, domains, st.sampled_from(("", f"box-{number}")))


PLAIN = tuple(Name(f"pve{number:02d}", f"pve{number:02d}", None) for number in (1, 2, 3))
NAMES = st.tuples(names(1), names(2), names(3))


class NamedWorld(World):
    """A cluster model of three nodes with guests, which hosts.toml lists under the given names."""

    def __init__(self, called: tuple[Name, ...]) -> None:
        super().__init__(names=[name.pve for name in called], storages=ALL_STORAGES)
        self.inventory = inventory(called)
        for node, name in zip(self.nodes.values(), called, strict=True):
            node.hostname = name.host
        self.first, self.second, self.third = self.nodes
        self.vm(100, self.first, status="running")
        self.vm(101, self.second)
        self.ct(102, self.third)
        self.cfg = f"local: 100-0\n\ttarget {self.second}\n\nlocal: 102-0\n\ttarget {self.first}\n"


def facts_of(world: NamedWorld, *sections: Section) -> ClusterFacts:
    listed = tuple((entry.name, entry.pve_name) for entry in world.inventory.nodes)
    return reconcile(replace(world.poll(*sections), nodes=listed))


def inventory(called: tuple[Name, ...]) -> Inventory:
    text = ""
    for number, name in enumerate(called, 1):
        text += f'[clusters.lab.nodes."{name.key}"]\naddress = "192.0.2.{number}"\n'
        text += f'pve_name = "{name.stated}"\n' if name.stated else ""
    with TemporaryDirectory() as directory:
        path = Path(directory, "hosts.toml")
        path.write_text(text)
        return load_inventory(path)


def well(_world: NamedWorld) -> None:
    """Leave the cluster healthy."""


def one_is_dead(world: NamedWorld) -> None:
    world.kill(world.second)


def one_is_cut_off(world: NamedWorld) -> None:
    """Partition the third node from the others, and make the second node reject the SSH login."""
    world[world.third].partition = 1
    world[world.second].unreachable = UnreachableReason.AUTH_REJECTED


def one_was_removed(world: NamedWorld) -> None:
    """Simulate a removed node that has booted again with its old cluster configuration."""
    node = world[world.third]
    for source in ("conf-local", "conf-cluster"):
        node.overrides[source] = (0, world.generate_conf(2), "")
    node.overrides["authkey"] = (0, "a" * 64 + "  /etc/corosync/authkey\n", "")
    node.corosync, node.pmxcfs = "stopped", "read-only"
    world.standalone_nodes.add(world.third)


def planned(procedure: Callable[[NamedWorld], Procedure[Any]]) -> Callable[[NamedWorld], object]:
    def build_report(world: NamedWorld) -> object:
        instance = procedure(world)
        return planning.plan(
            instance,
            facts_of(world, *(section for section in plan_reads(instance) if isinstance(section, Section))),
            (),
        ).report

    return build_report


def reported(report: Callable[[ClusterFacts], object], *sections: Section) -> Callable[[NamedWorld], object]:
    return lambda world: report(facts_of(world, *sections))


def third_node_key(world: NamedWorld) -> str:
    return world.inventory.nodes[2].name


REPORT_BUILDERS: dict[str, Callable[[NamedWorld], object]] = {
    "status": reported(status_report),
    "check": reported(check_report, GUESTS, HEALTH, CERTIFICATES, REPLICATION),
    "guests": reported(lambda facts: guest_list(facts, parse("@all")), GUESTS, GUEST_CONFIGS),
    "ha": reported(ha_report, HA),
    "replication": reported(replication_report, REPLICATION, GUEST_CONFIGS, GUESTS, HA),
    "snapshot": planned(lambda _: CreateSnapshots("@all", "before")),
    "reset": planned(lambda world: ResetNode(third_node_key(world))),
    "remove": planned(lambda world: RemoveNode((third_node_key(world),))),
}


def normalize_report(report: object, called: tuple[Name, ...]) -> Any:
    """Return the report with all node names replaced by plain names, and with all name-dependent order removed."""
    text = json.dumps(asdict(report), default=str)  # type: ignore[call-overload]
    plain = {
        variant: plain_form.key
        for name, plain_form in zip(called, PLAIN, strict=True)
        for variant in (name.host, name.key, name.pve)
    }
    known = "|".join(re.escape(variant) for variant in sorted(plain, key=len, reverse=True))
    return sort_recursively(json.loads(re.sub(known, lambda match: plain[match[0]], text)))


def sort_recursively(value: Any) -> Any:
    if isinstance(value, dict):
        return {key: sort_recursively(item) for key, item in value.items()}
    if isinstance(value, str):
        return sorted(re.split(r"[, ]+", value))
    return sorted(map(sort_recursively, value), key=json.dumps) if isinstance(value, list) else value


@pytest.mark.slow
@pytest.mark.parametrize("build_report", REPORT_BUILDERS.values(), ids=REPORT_BUILDERS)
@pytest.mark.parametrize("scenario", [well, one_is_dead, one_is_cut_off, one_was_removed])
@given(called=NAMES)
@settings(max_examples=8)
def test_reports_and_plans_do_not_depend_on_node_name_case_domain_or_alias(
    build_report: Callable[[NamedWorld], object], scenario: Callable[[NamedWorld], None], called: tuple[Name, ...]
) -> None:
    plain_form, other = NamedWorld(PLAIN), NamedWorld(called)
    scenario(plain_form)
    scenario(other)

    assert normalize_report(build_report(other), called) == normalize_report(build_report(plain_form), PLAIN)
