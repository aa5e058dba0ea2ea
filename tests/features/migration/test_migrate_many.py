"""Tests the migration of many guests at once: the method for each guest, and the choice of a target with capacity."""

from __future__ import annotations

from pathlib import Path

import pytest

from pvefleet.engine import planning, runs
from pvefleet.engine.reports.runs import PlanReport, RunReport, RunState
from pvefleet.features.migration.migrate_and_failback import Migrate
from tests.support.drain_stage import SHARED_DISK_CONF, make_drain_world
from tests.support.in_memory.stage import Stage
from tests.support.plans import facts_for


@pytest.fixture
def stage(tmp_path: Path) -> Stage:
    return Stage(tmp_path / "stage", make_drain_world())


def planned(stage: Stage, procedure: Migrate) -> planning.Planned:
    return planning.plan(procedure, facts_for(procedure, stage.process("plan").run_context()), ())


def plan(stage: Stage, procedure: Migrate) -> PlanReport:
    return planned(stage, procedure).report


def run(stage: Stage, procedure: Migrate) -> RunReport:
    migration = planned(stage, procedure)
    assert migration.report.refusals == (), migration.report
    return runs.start(migration, stage.process("one").run_context(), "20261121-032104-0001")


def guest_nodes(stage: Stage) -> dict[int, str]:
    nodes = stage.world.nodes.values()
    return {vmid: node.name for node in nodes for vmid in (*node.vms, *node.containers)}


@pytest.mark.slow
def test_migrate_picks_a_method_for_each_guest_and_moves_ha_guests_through_the_crm(stage: Stage) -> None:
    rows = {row.guest: row.how for row in plan(stage, Migrate("pve03", "@node-pve02")).guests}
    report = run(stage, Migrate("pve03", "@node-pve02"))

    assert rows == {100: "live", 101: "while off", 102: "short stop", 103: "live, by HA"}
    assert report.state is RunState.DONE, report.steps
    assert guest_nodes(stage) == {100: "pve03", 101: "pve03", 102: "pve03", 103: "pve03", 110: "pve01"}
    assert ("pve01", "ha-manager crm-command migrate vm:103 pve03") in stage.commands_run


@pytest.mark.slow
def test_migrate_sends_one_crm_command_for_ha_guests_with_a_positive_affinity(stage: Stage) -> None:
    add_second_ha_guest(stage)
    stage.world.resource_affinity("together", "positive", "vm:103,vm:104")

    report = run(stage, Migrate("pve03", "103,104"))

    assert report.state is RunState.DONE, report.steps
    assert {guest_nodes(stage)[103], guest_nodes(stage)[104]} == {"pve03"}
    assert [line for _, line in stage.commands_run if "crm-command" in line] == [
        "ha-manager crm-command migrate vm:103 pve03"
    ]


@pytest.mark.slow
def test_migrate_names_a_blocked_guest_in_the_plan_and_moves_the_others(stage: Stage) -> None:
    stage.world.vm(105, "pve02", f"{SHARED_DISK_CONF.format(105)}hostpci0: 0000:01:00.0\n", status="running")

    rows = {row.guest: (row.target, row.why) for row in plan(stage, Migrate("pve03", "@node-pve02")).guests}
    report = run(stage, Migrate("pve03", "@node-pve02"))

    assert rows[105][0] == ""
    assert "hostpci0" in rows[105][1]
    assert report.state is RunState.DONE, report.steps
    assert guest_nodes(stage) == {100: "pve03", 101: "pve03", 102: "pve03", 103: "pve03", 105: "pve02", 110: "pve01"}


def test_a_running_vm_with_cpu_type_host_cannot_migrate_to_a_different_cpu_model(stage: Stage) -> None:
    stage.world.vm(105, "pve02", f"{SHARED_DISK_CONF.format(105)}cpu: host\n", status="running")
    stage.world.vm(106, "pve02", f"{SHARED_DISK_CONF.format(106)}cpu: host\n")
    stage.world["pve03"].cpu_model = "Xeon 2"

    rows = {row.guest: (row.target, row.why) for row in plan(stage, Migrate("pve03", "105,106")).guests}

    assert rows[105] == ("", "the VM has CPU type host, and pve03 has a different CPU: Xeon 2 instead of Xeon 1")
    assert rows[106] == ("pve03", ""), "a stopped VM can start on any CPU model"


@pytest.mark.slow
def test_migrate_without_a_target_places_each_guest_on_a_node_with_enough_memory(stage: Stage) -> None:
    for vmid in (105, 106):
        stage.world.vm(vmid, "pve02", f"memory: {30 * 1024}\n", status="running")

    report = run(stage, Migrate("", "105,106,100"))

    assert report.state is RunState.DONE, report.steps
    assert {guest_nodes(stage)[105], guest_nodes(stage)[106]} == {"pve01", "pve03"}
    assert guest_nodes(stage)[100] != "pve02"

    stage.world.vm(107, "pve02", f"memory: {60 * 1024}\n", status="running")
    rows = {row.guest: row.target for row in plan(stage, Migrate("", "107,102")).guests}
    assert rows[107] == ""
    assert rows[102]


def add_second_ha_guest(stage: Stage) -> None:
    stage.world.vm(104, "pve02", SHARED_DISK_CONF.format(104), status="running")
    stage.world.add("vm:104", "pve02")


@pytest.mark.slow
@pytest.mark.parametrize("allowed", ["pve01", "pve03"])
def test_migrate_without_a_target_picks_a_node_that_the_ha_affinity_rule_allows(stage: Stage, allowed: str) -> None:
    stage.world.node_affinity("some", "vm:103", f"pve02,{allowed}", strict=True)

    report = run(stage, Migrate("", "100,103"))

    assert report.state is RunState.DONE, report.steps
    assert (guest_nodes(stage)[100] != "pve02", guest_nodes(stage)[103]) == (True, allowed)
    assert [line for _, line in stage.commands_run if " 103" in line or ":103" in line] == [
        f"ha-manager crm-command migrate vm:103 {allowed}"
    ]


def test_migrate_without_a_target_leaves_a_guest_that_a_strict_ha_rule_pins(stage: Stage) -> None:
    stage.world.node_affinity("here", "vm:103", "pve02", strict=True)

    rows = {row.guest: (row.target, row.why) for row in plan(stage, Migrate("", "100,103")).guests}

    assert rows[103] == ("", "HA rule here restricts vm:103 to pve02")


@pytest.mark.slow
@pytest.mark.parametrize(("name", "affinity", "nodes"), [("together", "positive", 1), ("apart", "negative", 2)])
def test_migrate_without_a_target_honors_positive_and_negative_resource_affinity(
    stage: Stage, name: str, affinity: str, nodes: int
) -> None:
    add_second_ha_guest(stage)
    stage.world.resource_affinity(name, affinity, "vm:103,vm:104")

    rows = {row.guest: row.target for row in plan(stage, Migrate("", "103,104")).guests}
    report = run(stage, Migrate("", "103,104"))

    assert report.state is RunState.DONE, report.steps
    assert rows == {vmid: guest_nodes(stage)[vmid] for vmid in (103, 104)}
    assert len(set(rows.values()) - {"pve02"}) == nodes
