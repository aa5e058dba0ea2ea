"""Tests that cluster.status lists each temporary override until an operator reverts it."""

from __future__ import annotations

from pvefleet.facts.guests.listing import GUESTS
from pvefleet.facts.guests.replication import REPLICATION
from pvefleet.facts.pve.ha import HA
from pvefleet.features.status.report import Override, OverrideKind, StatusReport
from pvefleet.features.status.reports import status_report
from tests.support.in_memory.world import World, make_storage_world


def status_with_ha(world: World) -> StatusReport:
    return status_report(world.facts(GUESTS, HA))


def test_status_lists_no_overrides_for_a_cluster_with_normal_settings() -> None:
    assert status_report(World(3).facts()).overrides == ()
    world = World(3)
    world.add("vm:100", "pve01")
    assert status_with_ha(world).overrides == ()


def test_status_lists_manually_lowered_expected_votes_as_an_override() -> None:
    world = World(3)
    world.kill("pve02")
    world.kill("pve03")
    world.expected = 1

    assert status_report(world.facts()).overrides == (
        Override(OverrideKind.EXPECTED_VOTES, ("lab",), "expected votes is 1, but corosync.conf defines 3 votes"),
    )


def test_status_lists_expected_votes_that_remain_lowered_after_a_node_returns() -> None:
    world = World(3)
    world.kill("pve03")
    world.expected = 2

    assert [override.kind for override in status_report(world.facts()).overrides] == [OverrideKind.EXPECTED_VOTES]


def test_status_lists_disarmed_ha_and_node_maintenance_as_overrides() -> None:
    world = World(3)
    world.add("vm:100", "pve01")
    world.maintenance("pve02")
    world.ha.manager["disarm"] = {"mode": "freeze", "state": "disarmed"}

    assert status_with_ha(world).overrides == (
        Override(OverrideKind.HA_DISARMED, ("lab",), "HA is disarmed (resource mode: freeze)"),
        Override(OverrideKind.MAINTENANCE, ("pve02",), "pve02 is in maintenance mode and runs no HA resources"),
    )


def test_status_lists_all_disabled_replication_jobs_as_one_override() -> None:
    world = make_storage_world(3)
    world.job("100-0", "pve02", disable=True)
    only = status_report(world.facts(GUESTS, REPLICATION)).overrides
    world.job("101-0", "pve03", disable=True)
    both = status_report(world.facts(GUESTS, REPLICATION)).overrides

    assert only == (
        Override(OverrideKind.REPLICATION_DISABLED, ("100-0",), "replication job 100-0 to pve02 is disabled"),
    )
    assert [(override.subjects, override.message) for override in both] == [
        (("100-0", "101-0"), "2 replication jobs are disabled: 100-0, 101-0")
    ]
