"""A wrong name or clock is one finding about the host that is wrong, and a stock /etc/hosts is no finding."""

from __future__ import annotations

from dataclasses import replace

import pytest

from pvefleet.core.report import ClusterReport
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.guests.configs import GUEST_CONFIGS
from pvefleet.facts.guests.room import ROOM
from pvefleet.facts.host.health import HEALTH
from pvefleet.features.status.check import check_report
from pvefleet.features.status.reports import status_report
from pvefleet.features.status.sections import STATUS_SECTIONS
from pvefleet.model.cluster import reconcile
from pvefleet.model.nodes.identity import identity_findings
from tests.support.in_memory.world import World
from tests.support.scenarios.guests_on_pve02 import world_with_guests_on_pve02 as cluster_with_guests


def codes(report: ClusterReport) -> list[tuple[str, str]]:
    return [(finding.code, finding.subject) for finding in report.findings]


def stock_cluster() -> World:
    """Return a cluster in which each node resolves only its own name."""
    world = World(3)
    for node in world.nodes.values():
        others = "".join(f"{name}\n" for name in world.nodes if name != node.name)
        node.overrides["names"] = (0, f"{node.name} 10.77.0.{node.nodeid}\n{others}", "")
    return world


def test_the_installers_default_etc_hosts_causes_no_finding() -> None:
    assert codes(check_report(stock_cluster().facts(HEALTH))) == []


@pytest.mark.parametrize("address", ["192.0.2.9", "127.0.1.1"])
def test_a_node_name_that_resolves_to_a_wrong_address_on_a_peer_is_reported(address: str) -> None:
    world = stock_cluster()
    world["pve02"].overrides["names"] = (0, f"pve02 10.77.0.2\npve01 {address}\npve03\n", "")

    assert codes(check_report(world.facts(HEALTH))) == [("NAM-W-0002", "pve01")]


def test_a_node_name_used_as_a_corosync_link_address_must_resolve_on_all_nodes() -> None:
    world = stock_cluster()
    conf = world.answer("pve01", "conf-local")[1]
    assert isinstance(conf, str)
    for node in world.nodes.values():
        node.overrides |= dict.fromkeys(("conf-local", "conf-cluster"), (0, conf.replace("10.77.0.1", "pve01"), ""))

    assert ("NAM-W-0002", "pve01") in codes(check_report(world.facts(HEALTH)))


def facts_with_first_node_listed_as(world: World, name: str) -> ClusterFacts:
    poll = world.poll(*STATUS_SECTIONS, HEALTH, GUEST_CONFIGS, ROOM)
    return reconcile(replace(poll, nodes=((name, name), *poll.nodes[1:])))


@pytest.mark.parametrize("name", ["PVE01", "first"])
def test_a_wrong_node_name_in_the_inventory_is_one_finding(name: str) -> None:
    world = cluster_with_guests()
    before = [code for code, _ in codes(check_report(facts_with_first_node_listed_as(world, "pve01")))]
    facts = facts_with_first_node_listed_as(world, name)

    cause, *others = check_report(facts).findings

    assert (cause.code, [finding.code for finding in others]) == ("NOD-E-0011", before)
    assert f'Set pve_name = "pve01" for {name}' in cause.fix
    assert [row.name for row in status_report(facts).nodes] == [name, "pve02", "pve03"]
    assert list(identity_findings(facts)) == [cause], "changes are still refused"


def test_status_advises_setting_pve_name_for_a_misspelled_unreachable_node() -> None:
    world = World(3)
    world.kill("pve01")

    findings = status_report(facts_with_first_node_listed_as(world, "PVE01")).findings

    (finding,) = (finding for finding in findings if finding.code.startswith("CFG"))
    assert finding.fix.startswith('Set pve_name = "pve01" for PVE01')


def test_status_does_not_advise_joining_an_unreachable_node_outside_the_nodelist() -> None:
    world = World(3)
    world.add_standalone_node("pve04")
    world.kill("pve04")

    (finding,) = (finding for finding in status_report(world.facts()).findings if finding.code == "CFG-W-0006")

    assert "cluster.join" not in finding.fix


@pytest.mark.parametrize(
    ("offsets", "wrong"),
    [
        ((95, 95, 95), ["workstation"]),
        ((-95, -95.4), ["workstation"]),
        ((95, 95, 200), ["pve03", "workstation"]),
        ((0, 95, 95), ["pve01"]),
        ((0, 0, 95), ["pve03"]),
        ((0, 95), ["pve02"]),
        ((95,), ["pve01"]),
        ((10, 20, 30), ["pve01", "pve02", "pve03"]),
        ((-0.9, 0, 0.9), []),
    ],
)
def test_the_clock_that_differs_from_most_nodes_is_reported(offsets: tuple[float, ...], wrong: list[str]) -> None:
    world = World(len(offsets))
    for node, offset in zip(world.nodes.values(), offsets, strict=True):
        node.clock = offset

    assert codes(status_report(world.facts())) == [("CLK-W-0001", subject) for subject in wrong]


def test_status_advises_fixing_the_workstation_clock_if_all_nodes_agree() -> None:
    world = World(3)
    for node in world.nodes.values():
        node.clock = 95

    (finding,) = status_report(world.facts()).findings

    assert finding.message == "the clock on this workstation is 95.0 s behind the clocks of pve01, pve02, pve03"
    assert "on this workstation" in finding.fix
