"""A task that holds a guest's lock file is named with its age, and the advice ends it."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from pvefleet.engine import planning, runs
from pvefleet.engine.procedure import Procedure
from pvefleet.engine.reports.runs import PlanReport
from pvefleet.features.guest_power.procedures import RebootGuests, ShutDownGuests, StartGuests, StopGuests
from pvefleet.features.migration.migrate_and_failback import Migrate
from tests.support.fixes import fix_problem
from tests.support.in_memory.node import NOW
from tests.support.in_memory.stage import Stage
from tests.support.plans import facts_for
from tests.support.power_stage import make_power_stage, stage_with_stopped_guests
from tests.support.task_logs import add_task


def plan(stage: Stage, procedure: Procedure[Any]) -> PlanReport:
    return planning.plan(procedure, facts_for(procedure, stage.process("plan").run_context()), ()).report


def run_task(stage: Stage, kind: str, vmid: int, *, age: int = 300) -> str:
    """Add a running task, and return the command that ends it."""
    node = stage.world.owners[vmid]
    upid = f"UPID:{node}:00000BAD:00001234:{int(NOW) - age:08X}:{kind}:{vmid}:root@pam:"
    stage.world.tasks[node] = [upid]
    return f"pvesh delete /nodes/{node}/tasks/{upid}"


@pytest.mark.parametrize(
    ("build", "kind", "procedure"),
    [
        (make_power_stage, "qmreboot", StopGuests("100")),
        (make_power_stage, "vzreboot", StopGuests("102")),
        (make_power_stage, "qmreboot", StopGuests("103")),
        (make_power_stage, "qmshutdown", ShutDownGuests("100")),
        (make_power_stage, "qmshutdown", RebootGuests("100")),
        (stage_with_stopped_guests, "qmstop", StartGuests("100")),
    ],
)
def test_running_task_blocks_a_guest_power_command_until_the_task_is_ended(
    build: Any, kind: str, procedure: Any, tmp_path: Path
) -> None:
    stage = build(tmp_path)
    node, end = stage.world.owners[int(procedure.guests)], run_task(stage, kind, int(procedure.guests))

    report = plan(stage, procedure)

    (finding,) = report.findings
    assert f"a {kind[2:]} task has been running on {node} for 5m" in finding.message
    assert (report.next_command, fix_problem(finding)) == (f"on {node}: {end}", "")
    stage.world.tasks.clear()
    assert plan(stage, procedure).refusals == ()


@pytest.mark.parametrize(
    ("build", "kind", "procedure"),
    [
        (make_power_stage, "qmshutdown", StopGuests("100")),
        (make_power_stage, "qmshutdown", ShutDownGuests("103")),
        (make_power_stage, "vncproxy", StopGuests("100")),
        (stage_with_stopped_guests, "qmstart", StartGuests("100")),
    ],
)
def test_guest_power_command_is_not_blocked_by_a_harmless_task_or_one_that_it_can_overrule(
    build: Any, kind: str, procedure: Any, tmp_path: Path
) -> None:
    stage = build(tmp_path)
    run_task(stage, kind, int(procedure.guests))

    assert plan(stage, procedure).refusals == ()


def test_guest_stop_advises_ending_a_running_shutdown_task_if_pve_is_too_old_to_overrule_it(tmp_path: Path) -> None:
    stage = make_power_stage(tmp_path)
    stage.world["pve01"].version = "8.1.4"
    end = run_task(stage, "qmshutdown", 100)

    assert plan(stage, StopGuests("100")).next_command.endswith(end)


def test_guest_stop_plan_stays_valid_when_only_the_age_of_a_blocking_task_changes(tmp_path: Path) -> None:
    stage, procedure = make_power_stage(tmp_path), StopGuests("100,101")
    premises = []
    for age in (5, 9):
        run_task(stage, "qmreboot", 100, age=age)
        premises.append(procedure.premise(facts_for(procedure, stage.world)))

    assert premises[0] == premises[1]


@pytest.mark.parametrize(("age", "is_refused"), [(5, False), (300, True)])
def test_migration_is_refused_if_a_reboot_task_has_run_for_minutes_but_not_for_seconds(
    age: int, is_refused: bool, tmp_path: Path
) -> None:
    stage = make_power_stage(tmp_path)
    end = run_task(stage, "qmreboot", 100, age=age)

    report = plan(stage, Migrate("pve02", "100"))

    assert bool(report.refusals) is is_refused
    assert any(finding.commands == (end,) for finding in report.findings) is is_refused


@pytest.mark.slow
def test_guest_start_that_hits_a_lock_timeout_names_the_task_that_holds_the_lock_file(tmp_path: Path) -> None:
    stage, procedure = stage_with_stopped_guests(tmp_path), StartGuests("100")
    end = run_task(stage, "qmstart", 100)
    error = "can't lock file '/var/lock/qemu-server/lock-100.conf' - got timeout"
    add_task(stage.world["pve01"], "qmstart", 100, error)
    stage.fail("^qm start", error)
    site = stage.process("one").run_context()

    report = runs.start(planning.plan(procedure, facts_for(procedure, site), ()), site, "20261121-032104-0001")

    assert f"wait for the task, or end it on pve01: {end}" in report.next
    assert report.next_command == f"fab run.resume {report.id}"
    assert any("VM 100: a start task has been running on pve01" in line for line in report.next)
