"""Tests for the health checks that procedures use as gates. A fact that could not be read never counts as healthy."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from pvefleet.facts.base import BASE
from pvefleet.facts.pve.ha import HA
from pvefleet.facts.quorum.corosync import COROSYNC_START
from pvefleet.model import cluster_health
from tests.support.in_memory.state.ha import HaState
from tests.support.in_memory.world import World

KEY_MISSING = (1, "", "sha256sum: /etc/corosync/authkey: No such file or directory")
OTHER_KEY = (0, "b" * 64 + "  /etc/corosync/authkey\n", "")
TIMED_OUT = (124, "", "")


@pytest.mark.parametrize(
    ("answers", "why"),
    [
        ({}, ""),
        ({"pve01": OTHER_KEY, "pve02": OTHER_KEY, "pve03": OTHER_KEY}, ""),
        ({"pve01": KEY_MISSING, "pve02": KEY_MISSING, "pve03": KEY_MISSING}, ""),
        ({"pve02": KEY_MISSING}, "/etc/corosync/authkey is missing on pve02: pve02 could not rejoin the cluster"),
        ({"pve01": KEY_MISSING}, "/etc/corosync/authkey is missing on pve01: pve02 could not rejoin the cluster"),
        ({"pve02": OTHER_KEY}, "/etc/corosync/authkey differs between pve02 and pve01: pve02 could not rejoin"),
        ({"pve03": OTHER_KEY}, "/etc/corosync/authkey differs between pve02 and pve03: pve02 could not rejoin"),
        ({"pve02": TIMED_OUT}, "/etc/corosync/authkey on pve02 could not be read"),
        ({"pve03": TIMED_OUT}, "/etc/corosync/authkey on pve03 could not be read"),
    ],
)
def test_authkey_check_fails_if_the_key_differs_between_nodes_or_cannot_be_read(
    answers: dict[str, tuple[int, str, str]], why: str
) -> None:
    world = World(3)
    for name, answer in answers.items():
        world[name].overrides["authkey"] = answer

    verdict = cluster_health.has_cluster_authkey(world.facts(COROSYNC_START), node="pve02")

    assert verdict.met is (why == "")
    assert verdict.why.startswith(why)


def test_authkey_check_ignores_a_dead_peer_but_fails_for_the_dead_node_itself() -> None:
    world = World(3)
    world.kill("pve03")

    assert cluster_health.has_cluster_authkey(world.facts(COROSYNC_START), node="pve02").met
    assert not cluster_health.has_cluster_authkey(world.facts(COROSYNC_START), node="pve03").met


def test_link_check_for_one_node_ignores_a_link_failure_between_two_other_nodes() -> None:
    world = World(3)
    for name, peer_id in (("pve01", 2), ("pve02", 1)):
        first, head, second = str(world.answer(name, "links")[1]).partition("LINK ID 1")
        row = f"nodeid:{peer_id:11d}:\t"
        down = second.replace(f"{row}connected", f"{row}disconnected")
        world[name].overrides["links"] = (0, first + head + down, "")
    facts = world.facts()

    assert cluster_health.all_links_connected(facts, node="pve03").met
    assert not cluster_health.all_links_connected(facts, node="pve02").met
    assert not cluster_health.all_links_connected(facts).met


@pytest.mark.parametrize(
    ("fault", "why"),
    [
        (lambda ha: None, ""),
        (lambda ha: ha.manager["node_status"].update(pve02="unknown"), "the HA manager reports pve02 in state unknown"),
        (lambda ha: ha.manager["node_status"].pop("pve02"), "pve02 is not listed in the HA manager status"),
        (lambda ha: ha.lrm_statuses.pop("pve02"), "the status of the HA LRM on pve02 could not be read"),
        (
            lambda ha: ha.lrm_statuses["pve02"].update(state="lost_agent_lock"),
            "the HA LRM on pve02 has lost its agent lock",
        ),
        (lambda ha: ha.lrm_ages.update(pve02=40), "the HA LRM on pve02 has not updated its status for 40 s"),
        (lambda ha: ha.lrm_ages.update(pve02=-400), "the HA LRM status of pve02 has a future timestamp"),
        (lambda ha: setattr(ha, "manager_age", 600), "the HA manager (CRM) is not updating its status"),
    ],
)
def test_ha_is_settled_only_if_the_crm_and_every_lrm_report_a_current_healthy_status(
    fault: Callable[[HaState], object], why: str
) -> None:
    world = World()
    world.add("vm:100", "pve01")
    fault(world.ha)

    verdict = cluster_health.is_ha_settled(world.facts(HA))

    assert verdict.met is (why == "")
    assert verdict.why.startswith(why)


def test_ha_counts_as_settled_in_a_cluster_without_ha_resources() -> None:
    assert cluster_health.is_ha_settled(World().facts(HA)).met


@pytest.mark.parametrize(("manager_age", "is_settled"), [(5, False), (1000, True)], ids=["active", "idle"])
def test_the_node_states_that_an_idle_crm_has_left_do_not_count(manager_age: int, is_settled: bool) -> None:
    """A CRM without resources goes idle after 15 minutes, even while a node is down, and never updates that state."""
    world = World()
    world.add("vm:100", "pve01")
    world.ha.resources = ""
    world.ha.manager["service_status"].clear()
    world.ha.manager["node_status"].update(pve03="unknown")
    world.ha.manager_age = manager_age

    assert cluster_health.is_ha_settled(world.facts(HA)).met is is_settled


@pytest.mark.parametrize(
    ("state", "why", "transient"),
    [
        ("running", "", False),
        ("hung", "reading /etc/pve on pve02 timed out", True),
        ("stopped", "/etc/pve is not mounted on pve02", False),
        ("read-only", "/etc/pve on pve02 is read-only", False),
    ],
)
def test_pmxcfs_writable_check_reports_the_cause_and_whether_the_failure_is_transient(
    state: str, why: str, transient: bool
) -> None:
    world = World(3)
    world["pve02"].pmxcfs = state

    verdict = cluster_health.is_pmxcfs_writable(world.facts(BASE), node="pve02")

    assert (verdict.met, verdict.why, verdict.transient) == (not why, why, transient)
