"""Tests for cluster.test-link on an in-memory cluster.

Wherever the run is killed, the link is restored, either by a later process or by the timer that was armed first.
"""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import pytest

from pvefleet.engine import journal_copies, runs
from pvefleet.engine.reports.runs import RunReport, RunState
from pvefleet.features.corosync.test_link import TestLink as LinkTest
from tests.support import kill_sweep
from tests.support.conf_stage import make_conf_stage
from tests.support.in_memory.process import Killed
from tests.support.in_memory.stage import Stage
from tests.support.interrupted_runs import resume_open_run
from tests.support.scenarios.corosync_test_link import FAULTS_BY_GATE, LINK, NODE, RUN, plan_link_test, run_link_test


def assert_link_restored(stage: Stage, kill_point: int) -> None:
    assert stage.world.cut == set(), kill_point
    assert stage.leftover_files() == [], kill_point
    assert not journal_copies.read_runs(stage.process("witness").run_context()).leases, kill_point


@pytest.mark.slow
def test_link_failover_test_cuts_the_link_once_and_restores_it(tmp_path: Path) -> None:
    stage = make_conf_stage(tmp_path / "stage")

    report = run_link_test(stage.process("one"))

    assert report.state is RunState.DONE, report.steps
    assert len(stage.commands("^nft -f")) == 1
    assert_link_restored(stage, -1)


def test_link_failover_test_is_refused_if_the_other_link_is_down(tmp_path: Path) -> None:
    stage = make_conf_stage(tmp_path / "stage")
    stage.world.cut.add(("pve03", 0))

    assert plan_link_test(stage.process("one")).report.refusals[0] == f"CHG-E-0007:link{LINK}"


RECOVERY_ACTIONS: dict[str, tuple[Callable[..., RunReport], RunState]] = {
    "resumed": (runs.resume, RunState.DONE),
    "undone": (runs.undo, RunState.UNDONE),
    "cleaned": (runs.clean, RunState.CLEANED),
}


@pytest.mark.sweep
@pytest.mark.parametrize("sweep", RECOVERY_ACTIONS)
def test_link_failover_test_killed_at_any_point_restores_the_link_on_resume_undo_or_clean(
    tmp_path: Path, sweep: str
) -> None:
    action, final_state = RECOVERY_ACTIONS[sweep]

    def check(stage: Stage, kill_point: int) -> None:
        report = resume_open_run(stage.process("two"), LinkTest, action, sweep=sweep)
        if report is not None:
            assert report.state is final_state, (kill_point, report.steps)
            assert_link_restored(stage, kill_point)

    kill_sweep.sweep(tmp_path, make_conf_stage, run_link_test, check)


@pytest.mark.slow
def test_timer_restores_the_cut_link_if_a_killed_link_failover_test_is_not_resumed_in_time(tmp_path: Path) -> None:
    stage = make_conf_stage(tmp_path / "stage")

    def kill_after_cut(_moment: int) -> None:
        if stage.world.cut:
            raise Killed

    with pytest.raises(Killed):
        run_link_test(stage.process("one", on_kill_point=kill_after_cut))
    assert stage.world.cut == {(NODE, LINK)}
    stage.advance_time(120)

    assert stage.world.cut == set()
    report = resume_open_run(stage.process("two"), LinkTest)
    assert report is not None
    assert report.state is RunState.DONE, report.steps
    assert stage.world.cut == set()


def test_every_gate_of_the_link_failover_test_has_a_fault_in_the_fault_table(tmp_path: Path) -> None:
    (lane,) = plan_link_test(make_conf_stage(tmp_path / "stage").process("one")).lanes

    assert {getattr(check, "func", check).__name__ for check in lane.steps[0].gate} == set(FAULTS_BY_GATE)


@pytest.mark.parametrize("gate", FAULTS_BY_GATE)
def test_link_failover_test_cuts_no_link_if_a_fault_appears_after_the_plan(tmp_path: Path, gate: str) -> None:
    stage = make_conf_stage(tmp_path / "stage")
    process = stage.process("one")
    plan = plan_link_test(process)

    def inject_fault_after_start(_moment: int) -> None:
        if list(stage.root.glob("nodes/pve03/pvefleet/runs/*/journal")):
            FAULTS_BY_GATE[gate](stage)

    process.on_kill_point = inject_fault_after_start
    report = runs.start(plan, process.run_context(), RUN)

    assert report.state is RunState.REFUSED
    assert len(stage.commands("^nft -f")) == 0
