"""The state of a service, and what the reports make of a service in transition."""

from __future__ import annotations

from pathlib import Path

import pytest

from pvefleet.core.finding import Finding
from pvefleet.facts.host.health import HEALTH
from pvefleet.facts.host.services import HA_DAEMONS, LOOP_JOURNALS, UNIT_STATES, UNITS
from pvefleet.facts.observation import ProblemKind
from pvefleet.facts.pve.ha import HA
from pvefleet.facts.section import Section
from pvefleet.features.ha.systemd_services import are_ha_services_stopped
from pvefleet.features.status.check import check_report
from pvefleet.features.status.reports import status_report
from pvefleet.features.status.sections import SERVICE_SECTIONS
from pvefleet.model.ha.state import build_ha_model
from pvefleet.model.services import ServiceState, service_state
from tests.advice.clusters import Cluster, Layout
from tests.support.ha_reports import make_ha_world
from tests.support.in_memory.world import World

UPTIME = 5000.0


def status(world: World) -> tuple[Finding, ...]:
    return tuple(status_report(world.facts(*SERVICE_SECTIONS, LOOP_JOURNALS, HA)).findings)


def codes(world: World) -> list[tuple[str, str]]:
    return [(finding.code, finding.subject) for finding in status(world)]


def cold_started(uptime: float = 60.0) -> World:
    """Return a cluster with HA whose CRM and LRMs have written no status since all nodes have booted."""
    world = make_ha_world()
    world.ha.manager_age = 900.0
    for name, node in world.nodes.items():
        node.uptime, world.ha.lrm_ages[name] = uptime, 900.0
    return world


@pytest.mark.parametrize(
    ("active_state", "has_job", "restarts", "active_for", "expected"),
    [
        ("active", False, 0, 1, ServiceState.RUNNING),
        ("reloading", True, 0, 900, ServiceState.RUNNING),
        ("active", False, 1, 1, ServiceState.RUNNING),
        ("active", False, 7, 900, ServiceState.RUNNING),
        ("activating", True, 0, 0, ServiceState.STARTING),
        ("inactive", True, 0, 0, ServiceState.STARTING),
        ("failed", True, 0, 0, ServiceState.STARTING),
        ("activating", True, 7, 900, ServiceState.RESTARTING),
        ("active", False, 7, 2, ServiceState.RESTARTING),
        ("deactivating", False, 7, 2, ServiceState.RESTARTING),
        ("deactivating", True, 0, 900, ServiceState.STOPPING),
        ("inactive", False, 7, 2, ServiceState.STOPPED),
        ("failed", False, 5, 2, ServiceState.FAILED),
    ],
)
@pytest.mark.parametrize("section", [UNIT_STATES, HA, HEALTH])
def test_each_section_gives_the_same_state(
    section: Section, active_state: str, has_job: bool, restarts: int, active_for: int, expected: ServiceState
) -> None:
    world = World(1)
    node = world["pve01"]
    node.uptime, node.units["pveproxy"] = UPTIME, active_state
    node.queued_units = {"pveproxy"} if has_job else set()
    node.unit_restarts["pveproxy"] = (restarts, UPTIME - active_for)

    assert service_state(world.facts(section).node("pve01"), "pveproxy").value is expected


@pytest.mark.parametrize(
    ("answer", "problem"),
    [
        ((124, "", ""), ProblemKind.TIMED_OUT),
        ((0, "", ""), ProblemKind.NOT_UNDERSTOOD),
        ((0, "Id=pveproxy.service\nActiveState=dozing\n", ""), ProblemKind.NOT_UNDERSTOOD),
        ((0, "Id=corosync.service\nActiveState=active\n", ""), ProblemKind.NOT_READ),
    ],
)
def test_an_unknown_state_is_not_stopped(answer: tuple[int, str, str], problem: ProblemKind) -> None:
    world = World(1)
    world.override("unit-states", answer)

    state = service_state(world.facts(UNIT_STATES).node("pve01"), "pveproxy")

    assert (state.or_none, state.kind) == (None, problem)


@pytest.mark.parametrize("answer", [(124, "", ""), (1, "", "Failed to connect to bus"), (0, "nonsense", "")])
def test_unread_states_are_one_finding_in_the_status_and_the_check(answer: tuple[int, str, str]) -> None:
    world = World()
    world["pve02"].overrides["unit-states"] = answer
    check = check_report(world.facts(*SERVICE_SECTIONS, HA, HEALTH), only=["SVC"])

    assert [(code[:3], subject) for code, subject in codes(world)] == [("OUT", "pve02")]
    assert [finding.code[:3] for finding in check.findings] == ["OUT"]


@pytest.mark.parametrize("unit", UNITS)
def test_status_reports_a_restart_loop_of_any_unit_with_its_error(unit: str) -> None:
    world = World()
    world["pve02"].unit_restarts[unit] = (7, world["pve02"].uptime - 2)
    world["pve02"].start_errors[unit] = "unable to create socket"

    (finding,) = status(world)

    assert (finding.code, finding.message) == ("SVC-W-0001", f"service {unit} is restarting in a loop on pve02")
    assert f"journal of {unit}: unable to create socket" in finding.evidence


@pytest.mark.slow
def test_the_command_reads_the_journal_of_a_restart_loop_in_a_second_poll(tmp_path: Path) -> None:
    cluster = Cluster(tmp_path, Layout.THREE_NODES)
    node = cluster.stage.world["pve03"]
    node.units["pveproxy"], node.unit_restarts["pveproxy"] = "activating", (7, 0.0)
    node.start_errors["pveproxy"] = "unable to create socket"

    _, lines = cluster.screen("pvefleet cluster.status")

    assert "journal of pveproxy: unable to create socket" in "\n".join(lines)


def test_a_start_that_is_queued_long_after_the_boot_leads_to_the_job_list() -> None:
    world = World()
    world.queue("pve02", "pveproxy")

    (finding,) = status(world)

    assert finding.message == "service pveproxy is still waiting to start on pve02"
    assert finding.commands == ("systemctl list-jobs",)


def test_queued_ha_services_are_not_taken_for_a_disarmed_ha() -> None:
    world = make_ha_world()
    world.armed.clear()
    for name in world.nodes:
        world.ha.lrm_statuses[name]["mode"] = "restart"
        world[name].units |= dict.fromkeys(HA_DAEMONS[1:], "inactive")
    assert build_ha_model(world.facts(HA)).manager.disarm

    for name in world.nodes:
        world.queue(name, *HA_DAEMONS[1:])

    assert build_ha_model(world.facts(HA)).manager.disarm is None
    assert not are_ha_services_stopped(world.facts(HA)).met


@pytest.mark.parametrize(
    ("state", "is_queued", "code"),
    [
        ("inactive", True, "QUO-W-0005"),
        ("activating", False, "QUO-W-0005"),
        ("failed", False, "COR-E-0001"),
        ("inactive", False, "COR-E-0001"),
    ],
)
def test_only_a_corosync_that_is_coming_up_gets_the_grace_period(state: str, is_queued: bool, code: str) -> None:
    world = World()
    node = world["pve02"]
    node.uptime, node.corosync, node.units["corosync"] = 20.0, "stopped", state
    node.queued_units = {"corosync"} if is_queued else set()

    assert [found for found, _ in codes(world) if found in ("QUO-W-0005", "COR-E-0001")] == [code]


@pytest.mark.parametrize("queued", [(), HA_DAEMONS[1:]], ids=["running", "queued"])
def test_the_old_ha_status_after_a_cold_start_is_one_warning_for_each_node(queued: tuple[str, ...]) -> None:
    world = cold_started()
    for name in world.nodes:
        world.queue(name, *queued)

    assert codes(world) == [("QUO-W-0005", name) for name in world.nodes]


def test_the_grace_period_of_ha_ends() -> None:
    assert {("HAV-E-0001", "lab"), ("HAV-E-0002", "pve02")} <= set(codes(cold_started(uptime=400.0)))


@pytest.mark.parametrize(
    ("unit", "expected"),
    [("pve-ha-crm", "HAV-E-0001"), ("watchdog-mux", "HAV-E-0001"), ("pve-ha-lrm", "HAV-E-0002")],
)
def test_a_failed_ha_service_gets_no_grace_period(unit: str, expected: str) -> None:
    world = cold_started()
    for node in world.nodes.values():
        node.units[unit] = "failed"

    assert expected in dict(codes(world))


def test_a_master_that_hangs_after_the_boot_gets_no_grace_period() -> None:
    world = cold_started(uptime=200.0)
    world.ha.manager_age = 45.0

    assert ("HAV-E-0001", "lab") in codes(world)


def test_the_boot_of_another_node_does_not_excuse_a_silent_master() -> None:
    world = cold_started()
    world["pve01"].uptime = UPTIME

    assert ("HAV-E-0001", "lab") in codes(world)
