"""Tests for the finding that a node is a corosync member while its pmxcfs is disconnected from the other nodes."""

from __future__ import annotations

from pvefleet.features.status.reports import status_report
from tests.support.in_memory.world import World


def codes(world: World) -> list[tuple[str, str]]:
    return [(finding.code, finding.subject) for finding in status_report(world.facts()).findings]


def test_node_whose_pmxcfs_is_disconnected_from_all_peers_gets_a_single_finding() -> None:
    world = World(4)
    world.pmxcfs_disconnected.add("pve03")

    found = [finding for finding in status_report(world.facts()).findings if finding.code == "PMX-W-0004"]

    assert [finding.subject for finding in found] == ["pve03"]
    assert found[0].message == "pmxcfs on pve03 is disconnected from pmxcfs on pve01, pve02, pve04"


def test_stopped_pmxcfs_is_reported_only_as_stopped_and_not_as_disconnected() -> None:
    world = World(3)
    world["pve02"].pmxcfs = "stopped"

    assert codes(world) == [("PMX-E-0001", "pve02")]


def test_stale_pmxcfs_member_list_of_a_node_without_quorum_causes_no_pmxcfs_finding() -> None:
    world = World(3)
    world["pve03"].partition = 1
    world.pmxcfs_disconnected.add("pve03")

    assert codes(world) == [("QUO-E-0002", "lab")]


def test_dead_node_is_reported_as_down_without_a_pmxcfs_finding() -> None:
    world = World(3)
    world.kill("pve02")

    assert codes(world) == [("NOD-E-0001", "pve02")]
