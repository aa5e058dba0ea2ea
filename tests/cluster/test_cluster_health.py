"""Checks that procedures gate on: what is not seen never counts as well."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from pvefleet.cluster import cluster_health
from pvefleet.facts.base import BASE
from pvefleet.facts.corosync import COROSYNC_START
from pvefleet.facts.ha import HA
from tests.support.ha_world import HaState, HaWorld
from tests.support.world import World

GONE = (1, "", "sha256sum: /etc/corosync/authkey: No such file or directory")
OTHER = (0, "b" * 64 + "  /etc/corosync/authkey\n", "")
SILENT = (124, "", "")


@pytest.mark.parametrize(
    ("said", "why"),
    [
        ({}, ""),
        ({"pve01": OTHER, "pve02": OTHER, "pve03": OTHER}, ""),
        ({"pve01": GONE, "pve02": GONE, "pve03": GONE}, ""),
        ({"pve02": GONE}, "/etc/corosync/authkey is missing on pve02: pve02 could not rejoin the cluster"),
        ({"pve01": GONE}, "/etc/corosync/authkey is missing on pve01: pve02 could not rejoin the cluster"),
        ({"pve02": OTHER}, "/etc/corosync/authkey differs between pve02 and pve01: pve02 could not rejoin"),
        ({"pve03": OTHER}, "/etc/corosync/authkey differs between pve02 and pve03: pve02 could not rejoin"),
        ({"pve02": SILENT}, "/etc/corosync/authkey on pve02 could not be read"),
        ({"pve03": SILENT}, "/etc/corosync/authkey on pve03 could not be read"),
    ],
)
def test_a_node_comes_back_only_with_the_key_that_every_node_has(
    said: dict[str, tuple[int, str, str]], why: str
) -> None:
    world = World(3)
    for name, answer in said.items():
        world[name].overrides["authkey"] = answer

    verdict = cluster_health.has_cluster_authkey(world.facts(COROSYNC_START), node="pve02")

    assert verdict.met is (why == "")
    assert verdict.why.startswith(why)


def test_a_dead_nodes_key_is_nobodys_obstacle() -> None:
    world = World(3)
    world.kill("pve03")

    assert cluster_health.has_cluster_authkey(world.facts(COROSYNC_START), node="pve02").met
    assert not cluster_health.has_cluster_authkey(world.facts(COROSYNC_START), node="pve03").met


def test_a_cable_between_two_others_is_no_fault_of_a_nodes_own_links() -> None:
    world = World(3)
    for one, other in (("pve01", 2), ("pve02", 1)):
        first, head, second = str(world.answer(one, "links")[1]).partition("LINK ID 1")
        row = f"nodeid:{other:11d}:\t"
        down = second.replace(f"{row}connected", f"{row}disconnected")
        world[one].overrides["links"] = (0, first + head + down, "")
    facts = world.facts()

    assert cluster_health.all_links_connected(facts, node="pve03").met
    assert not cluster_health.all_links_connected(facts, node="pve02").met
    assert not cluster_health.all_links_connected(facts).met


@pytest.mark.parametrize(
    ("how", "why"),
    [
        (lambda ha: None, ""),
        (lambda ha: ha.manager["node_status"].update(pve02="unknown"), "the HA manager reports pve02 in state unknown"),
        (lambda ha: ha.manager["node_status"].pop("pve02"), "pve02 is not listed in the HA manager status"),
        (lambda ha: ha.agents.pop("pve02"), "the status of the HA LRM on pve02 could not be read"),
        (lambda ha: ha.agents["pve02"].update(state="lost_agent_lock"), "the HA LRM on pve02 has lost its agent lock"),
        (lambda ha: ha.agent_ages.update(pve02=40), "the HA LRM on pve02 has not updated its status for 40 s"),
        (lambda ha: ha.agent_ages.update(pve02=-400), "the HA LRM status of pve02 has a future timestamp"),
        (lambda ha: setattr(ha, "manager_age", 600), "the HA manager (CRM) is not updating its status"),
    ],
)
def test_ha_is_settled_once_everybody_reports(how: Callable[[HaState], object], why: str) -> None:
    world = HaWorld()
    world.add("vm:100", "pve01")
    how(world.ha)

    verdict = cluster_health.is_ha_settled(world.facts(HA))

    assert verdict.met is (why == "")
    assert verdict.why.startswith(why)


def test_where_nothing_is_under_ha_it_is_settled() -> None:
    assert cluster_health.is_ha_settled(HaWorld().facts(HA)).met


@pytest.mark.parametrize(
    ("state", "why", "passes"),
    [
        ("running", "", False),
        ("hung", "reading /etc/pve on pve02 timed out", True),
        ("stopped", "/etc/pve is not mounted on pve02", False),
        ("read-only", "/etc/pve on pve02 is read-only", False),
    ],
)
def test_where_etc_pve_takes_no_writes_it_says_why_and_whether_that_may_pass(
    state: str, why: str, passes: bool
) -> None:
    world = World(3)
    world["pve02"].pmxcfs = state

    verdict = cluster_health.is_pmxcfs_writable(world.facts(BASE), node="pve02")

    assert (verdict.met, verdict.why, verdict.transient) == (not why, why, passes)
