"""Tests for disarming HA during a rolling corosync restart. HA is armed again at the end, by undo and by clean."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from pvefleet.engine import planning, runs
from pvefleet.engine.reports.runs import RunReport, RunState
from pvefleet.features.corosync.restart_corosync import RestartCorosync
from pvefleet.features.ha.disarm import ArmHa, DisarmHa
from tests.support import interrupted_runs, kill_sweep
from tests.support.in_memory.process import Process
from tests.support.in_memory.stage import Stage
from tests.support.in_memory.world import World
from tests.support.plans import facts_for
from tests.support.scenarios.disarmed_ha import ARM, DISARM, RUN, stage_with_armed_ha, stage_with_disarmed_ha

RESTART = "systemctl restart corosync"


def planned(process: Process, *, disarm_ha: bool = True) -> planning.Planned:
    procedure = RestartCorosync(disarm_ha=disarm_ha)
    return planning.plan(procedure, facts_for(procedure, process.run_context()), ())


def start(process: Process) -> RunReport:
    plan = planned(process)
    assert plan.report.refusals == ()
    return runs.start(plan, process.run_context(), RUN)


def is_armed(stage: Stage) -> bool:
    return "disarm" not in stage.world.ha.manager


def test_a_corosync_restart_without_disarm_ha_is_refused_while_watchdogs_are_armed(tmp_path: Path) -> None:
    plan = planned(stage_with_armed_ha(tmp_path / "stage").process("one"), disarm_ha=False)
    assert plan.report.refusals == ("RST-W-0001:pve02", "RST-W-0001:pve01"), "the CRM master comes last"


@pytest.mark.slow
def test_a_corosync_restart_with_disarm_ha_disarms_first_and_arms_last(tmp_path: Path) -> None:
    stage = stage_with_armed_ha(tmp_path / "stage")

    report = start(stage.process("one"))

    assert report.state is RunState.DONE
    assert stage.commands() == [DISARM, RESTART, RESTART, RESTART, ARM]
    assert is_armed(stage)


@pytest.mark.slow
def test_a_corosync_restart_does_not_disarm_ha_when_no_watchdog_is_armed(tmp_path: Path) -> None:
    stage = Stage(tmp_path / "stage", World(3))
    start(stage.process("one"))
    assert stage.commands() == [RESTART] * 3


@pytest.mark.slow
def test_a_corosync_restart_leaves_ha_disarmed_if_it_was_disarmed_before(tmp_path: Path) -> None:
    stage = stage_with_disarmed_ha(tmp_path / "stage")

    start(stage.process("one"))

    assert stage.commands() == [RESTART] * 3
    assert not is_armed(stage)


def test_a_corosync_restart_with_disarm_ha_is_refused_if_a_node_is_older_than_9_2(tmp_path: Path) -> None:
    stage = stage_with_armed_ha(tmp_path / "stage")
    stage.world["pve03"].version = "9.1.4"
    assert planned(stage.process("one")).report.refusals == ("RST-E-0003:pve03",)


def plan_procedure(stage: Stage, procedure: Any) -> planning.Planned:
    return planning.plan(procedure, facts_for(procedure, stage.process("two").run_context()), ())


@pytest.mark.slow
def test_ha_stays_disarmed_after_ha_disarm_until_ha_arm_is_run(tmp_path: Path) -> None:
    stage = stage_with_armed_ha(tmp_path / "stage")

    report = runs.start(plan_procedure(stage, DisarmHa()), stage.process("two").run_context(), RUN)
    assert (report.state, stage.commands(), is_armed(stage)) == (RunState.DONE, [DISARM], False)
    assert plan_procedure(stage, DisarmHa()).report.steps == ()

    report = runs.start(plan_procedure(stage, ArmHa()), stage.process("three").run_context(), f"{RUN[:-1]}2")
    assert (report.state, stage.commands(), is_armed(stage)) == (RunState.DONE, [DISARM, ARM], True)


def test_ha_arm_is_refused_while_an_unreachable_node_is_not_confirmed_down(tmp_path: Path) -> None:
    stage = stage_with_disarmed_ha(tmp_path / "stage")
    stage.world.kill("pve03")

    assert plan_procedure(stage, ArmHa()).report.refusals == (
        "ha/arm: pve03 is not confirmed down: it was not checked for signs of life",
    )


@pytest.mark.sweep
@pytest.mark.parametrize("outcome", ["resumed", "undone", "cleaned"])
def test_ha_is_armed_after_a_killed_corosync_restart_is_resumed_undone_or_cleaned(tmp_path: Path, outcome: str) -> None:
    action = {"resumed": runs.resume, "undone": runs.undo, "cleaned": runs.clean}[outcome]

    def check(stage: Stage, kill_point: int) -> None:
        report = interrupted_runs.resume_open_run(
            stage.process("two"), RestartCorosync, action, sweep=f"with HA disarmed {outcome}"
        )
        assert report is None or str(report.state) == ("done" if outcome == "resumed" else outcome), kill_point
        assert is_armed(stage), kill_point
        assert stage.commands().count(DISARM) <= 1, kill_point

    kill_sweep.sweep(tmp_path, stage_with_armed_ha, start, check)
