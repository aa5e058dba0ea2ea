"""``cluster.status`` reports a guest that runs on two nodes, but not a guest that is migrating."""

from __future__ import annotations

import pytest

from pvefleet.cli.fleet import Fleet
from pvefleet.core.errors import ExitCode
from pvefleet.features.status.command import cluster_status
from tests.gates.faults import TIMED_OUT
from tests.support.fixes import fix_problem
from tests.support.fleets import fleet_of
from tests.support.in_memory.world import World, make_storage_world


def running_twice(second_node: str = "pve01") -> World:
    world = make_storage_world()
    world.vm(104, "pve02", status="running")
    world[second_node].unconfigured_vms.add(104)
    return world


def codes(world: World) -> list[str]:
    return [finding.code for finding in cluster_status(fleet_of(world)).findings]


@pytest.mark.parametrize("second_node", ["pve01", "pve03"])
def test_status_advises_stopping_the_duplicate_guest_instance_that_is_not_on_the_owner(second_node: str) -> None:
    report = cluster_status(fleet_of(running_twice(second_node)))

    finding = report.findings[0]
    assert (report.exit_code, finding.code, finding.subject) == (ExitCode.CRITICAL, "GST-E-0002", "104")
    assert (finding.advice[-1].node, finding.advice[-1].command) == (second_node, "systemctl stop 104.scope")
    assert fix_problem(finding) == ""


def test_a_migrating_guest_is_not_reported_as_running_on_two_nodes() -> None:
    world = running_twice()
    world.task("pve02", "qmigrate", 104)

    assert "GST-E-0002" not in codes(world)


def test_a_duplicate_guest_instance_that_ends_before_the_second_poll_is_not_reported(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    world, poll = running_twice(), Fleet.facts

    def poll_and_end_the_migration(fleet, *sections):
        facts = poll(fleet, *sections)
        world["pve01"].unconfigured_vms.clear()
        return facts

    monkeypatch.setattr(Fleet, "facts", poll_and_end_the_migration)

    assert "GST-E-0002" not in codes(world)


def test_status_is_not_ok_if_the_tasks_of_a_node_with_a_duplicate_guest_are_unknown() -> None:
    world = running_twice()
    world["pve01"].overrides["machine-states"] = TIMED_OUT

    assert codes(world) == ["OUT-W-0002"]


def test_the_same_vmid_on_a_standalone_host_is_not_a_duplicate_guest() -> None:
    world = make_storage_world()
    world.vm(104, "pve02", status="running")
    world.add_standalone_node("pve04").vms[104] = "running"

    assert "GST-E-0002" not in codes(world)
