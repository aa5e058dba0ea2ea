"""Tests ha.migrate and ha.relocate in memory: lost CRM commands are sent again, and refusals are reported."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from pvefleet.core.errors import UsageError
from pvefleet.engine import journal_copies, planning, runs
from pvefleet.engine.acceptance import Accept
from pvefleet.engine.reports.runs import PlanReport, RunReport, RunState
from pvefleet.facts.pve.ha import HA
from pvefleet.features.ha import crm_commands
from pvefleet.features.migration.ha_migrate import MigrateGuest, RelocateGuest
from pvefleet.model.verdict import Verdict
from tests.support import kill_sweep
from tests.support.drain_stage import SHARED_DISK_CONF
from tests.support.in_memory.process import Process
from tests.support.in_memory.stage import Stage
from tests.support.interrupted_runs import resume_open_run
from tests.support.plans import facts_for
from tests.support.scenarios.drain_move_guest import make_ha_migration_stage, node_of_ha_resource

RUN = "20261121-032104-0001"


def plan(stage: Stage, procedure: Any, *accepts: Accept) -> PlanReport:
    return planning.plan(procedure, facts_for(procedure, stage.process("plan").run_context(), accepts), accepts).report


def run(stage: Stage, procedure: Any) -> RunReport:
    process = stage.process("one")
    planned = planning.plan(procedure, facts_for(procedure, process.run_context()), ())
    assert planned.report.refusals == (), planned.report
    return runs.start(planned, process.run_context(), RUN)


@pytest.mark.slow
@pytest.mark.parametrize("guest", ["100", "vm:100", "vm100"])
@pytest.mark.parametrize("kind", [MigrateGuest, RelocateGuest])
def test_ha_migrate_and_relocate_move_the_guest_with_one_crm_command(tmp_path: Path, kind: Any, guest: str) -> None:
    stage = make_ha_migration_stage(tmp_path)

    report = run(stage, kind(guest, "pve03"))

    assert report.state is RunState.DONE, report.steps
    assert node_of_ha_resource(stage) == "pve03"
    assert stage.commands_run == [("pve01", f"ha-manager crm-command {kind.verb} vm:100 pve03")]


@pytest.mark.slow
def test_ha_migrate_resends_a_crm_command_that_was_lost(tmp_path: Path) -> None:
    stage = make_ha_migration_stage(tmp_path, loses=2)

    assert run(stage, MigrateGuest("100", "pve03")).state is RunState.DONE
    assert len(stage.commands_run) == 3


def test_ha_migrate_quotes_the_error_of_a_crm_that_rejects_the_command(tmp_path: Path) -> None:
    error = "crm command error - node not online: migrate vm:100 pve03"
    stage = make_ha_migration_stage(tmp_path)
    stage.before("^ha-manager", lambda _: stage.world.kill("pve03"))

    report = run(stage, MigrateGuest("100", "pve03"))

    assert report.state is RunState.REFUSED
    assert report.steps[0].why == f"pve01 reported: {error}"


def test_ha_migrate_fails_without_a_retry_when_ha_leaves_the_guest_on_its_source(tmp_path: Path) -> None:
    stage = make_ha_migration_stage(tmp_path)
    stage.world.obstacles["migrate", 100] = "migration aborted"

    report = run(stage, MigrateGuest("100", "pve03"))

    assert report.state is RunState.PARTLY
    assert report.steps[0].why.startswith("VM 100 is running on pve02, expected running on pve03 (HA state: start")
    assert len(stage.commands_run) == 1


@pytest.mark.parametrize(("waiting", "age"), [("migrate vm:100 pve03\n", 20), ("\n", 2)])
def test_a_pending_or_just_consumed_crm_command_does_not_count_as_a_failed_move(
    tmp_path: Path, waiting: str, age: int
) -> None:
    world = make_ha_migration_stage(tmp_path).world

    def verdict() -> Verdict:
        return crm_commands.is_resource_on_node(world.facts(HA), sid="vm:100", node="pve03")

    assert verdict().final
    world.ha.commands, world.ha.commands_age = waiting, age
    assert (verdict().met, verdict().final) == (False, False)


def test_a_failed_move_is_noticed_although_the_crm_rewrites_its_empty_queue_in_every_cycle(tmp_path: Path) -> None:
    world = make_ha_migration_stage(tmp_path).world
    world.ha.commands, world.ha.commands_age = "\n", world.ha.manager_age

    assert crm_commands.is_resource_on_node(world.facts(HA), sid="vm:100", node="pve03").final


@pytest.mark.slow
def test_ha_migrate_sends_no_crm_command_while_the_resource_is_in_request_start(tmp_path: Path) -> None:
    stage = make_ha_migration_stage(tmp_path)
    services, states = stage.world.ha.manager["service_status"], list[str]()
    services["vm:100"]["state"] = "request_start"
    stage.before("^ha-manager", lambda _: states.append(services["vm:100"]["state"]))

    process = stage.process("one")
    procedure = MigrateGuest("100", "pve03")
    planned = planning.plan(procedure, facts_for(procedure, process.run_context()), ())
    assert runs.start(planned, process.run_context(), RUN).state is RunState.DONE
    assert states == ["started"]


def test_the_ha_migrate_plan_names_guests_that_a_positive_affinity_moves_too(tmp_path: Path) -> None:
    stage = make_ha_migration_stage(tmp_path)
    stage.world.resource_affinity("pair", "positive", "vm:100,vm:101")

    (finding,) = plan(stage, MigrateGuest("100", "pve03")).findings
    assert (finding.code, finding.message) == (
        "DRN-I-0006",
        "HA also moves vm:101, which a resource affinity rule keeps together with vm:100",
    )


def test_ha_migrate_refuses_a_target_that_hosts_a_guest_with_a_negative_affinity(tmp_path: Path) -> None:
    stage = make_ha_migration_stage(tmp_path)
    stage.world.add("vm:110", "pve03")
    stage.world.resource_affinity("apart", "negative", "vm:100,vm:110")

    refused = plan(stage, MigrateGuest("100", "pve03"))
    assert refused.refusals == ("DRN-E-0007:vm:110",)
    assert refused.findings[0].message == "HA rule apart keeps vm:100 apart from vm:110, which is on pve03"


def test_a_guest_that_ha_would_move_back_is_migrated_only_if_that_is_accepted(tmp_path: Path) -> None:
    stage = make_ha_migration_stage(tmp_path)
    stage.world.node_affinity("home", "vm:100", "pve02:2,pve03:1")

    assert plan(stage, MigrateGuest("100", "pve03")).refusals == ("DRN-W-0008:vm:100",)
    assert plan(stage, MigrateGuest("100", "pve03"), Accept("DRN-W-0008", "vm:100", "for a minute")).refusals == ()


def test_ha_migrate_suggests_ha_relocate_for_a_vm_that_cannot_migrate_live(tmp_path: Path) -> None:
    stage = make_ha_migration_stage(tmp_path)
    stage.world.vm(100, "pve02", f"cpu: host\n{SHARED_DISK_CONF.format(100)}", status="running")
    stage.world["pve03"].cpu_model = "EPYC 2"

    refused = plan(stage, MigrateGuest("100", "pve03"))

    assert refused.refusals == ("DRN-W-0009:vm:100",)
    assert refused.findings[0].fix.endswith("fab ha.relocate 100 pve03 --plan")
    assert plan(stage, RelocateGuest("100", "pve03")).refusals == ()


@pytest.mark.parametrize("kind", [MigrateGuest, RelocateGuest])
@pytest.mark.parametrize("conf", ["hostpci0: 0000:01:00.0\n", "memory: 9999999\n"])
def test_an_ha_move_is_refused_if_a_guest_with_a_positive_affinity_cannot_follow(
    tmp_path: Path, kind: Any, conf: str
) -> None:
    stage = make_ha_migration_stage(tmp_path)
    stage.world.vm(101, "pve02", conf, status="running")
    stage.world.resource_affinity("pair", "positive", "vm:100,vm:101")

    assert plan(stage, kind("100", "pve03")).refusals == ("DRN-W-0009:vm:101",)


def test_ha_migrate_plans_no_steps_for_a_guest_that_is_already_on_the_target(tmp_path: Path) -> None:
    assert plan(make_ha_migration_stage(tmp_path), MigrateGuest("100", "pve02")).steps == ()


@pytest.mark.parametrize(("guest", "why"), [("102", "102 is not an HA resource"), ("109", "109 is not an HA resource")])
def test_ha_migrate_rejects_a_guest_that_is_not_an_ha_resource(tmp_path: Path, guest: str, why: str) -> None:
    with pytest.raises(UsageError, match=why):
        plan(make_ha_migration_stage(tmp_path), MigrateGuest(guest, "pve03"))


def test_ha_migrate_refuses_a_target_node_in_maintenance_mode(tmp_path: Path) -> None:
    stage = make_ha_migration_stage(tmp_path)
    stage.world.maintenance("pve03")

    assert plan(stage, MigrateGuest("100", "pve03")).refusals == (
        "cannot move vm:100 to pve03: the node's HA state is maintenance",
    )


@pytest.mark.sweep
@pytest.mark.parametrize(
    ("action", "state", "node"), [(runs.resume, RunState.DONE, "pve03"), (runs.undo, RunState.UNDONE, "pve02")]
)
def test_a_killed_ha_migrate_ends_on_the_target_after_resume_and_the_source_after_undo(
    tmp_path: Path, action: Any, state: RunState, node: str
) -> None:
    def begin(process: Process) -> None:
        procedure = MigrateGuest("100", "pve03")
        planned = planning.plan(procedure, facts_for(procedure, process.run_context()), ())
        runs.start(planned, process.run_context(), RUN)

    def check(stage: Stage, kill_point: int) -> None:
        report = resume_open_run(stage.process("two"), MigrateGuest, action)
        if report is not None:
            assert report.state is state, (kill_point, report.steps)
            assert node_of_ha_resource(stage) == node, kill_point
            assert not journal_copies.read_runs(stage.process("three").run_context()).leases, kill_point

    kill_sweep.sweep(tmp_path, make_ha_migration_stage, begin, check)
