"""Tests for replication.run, which starts a job on its source node and waits until the run succeeds or fails."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest

from pvefleet.core.errors import ExitCode, Interrupted
from pvefleet.engine import planning, runs
from pvefleet.engine.reports.runs import PlanReport, RunEvent, RunReport, RunState
from pvefleet.features.replication.run import RunJob
from tests.support.in_memory.process import Process
from tests.support.in_memory.programs.replication import SCHEDULER_SECONDS
from tests.support.in_memory.stage import Stage
from tests.support.plans import facts_for
from tests.support.replication_stage import job_options, make_replication_stage, start_replication

SCHEDULE_NOW_ON_OWNER = ("pve01", "pvesr schedule-now 100-0")


@pytest.fixture
def stage(tmp_path: Path) -> Stage:
    return make_replication_stage(tmp_path / "stage")


def make_plan(process: Process) -> planning.Planned:
    procedure = RunJob("100-0")
    return planning.plan(procedure, facts_for(procedure, process.run_context()), ())


def plan(stage: Stage) -> PlanReport:
    return make_plan(stage.process("plan")).report


def start(process: Process, run: str = "20261121-032104-0001") -> RunReport:
    planned = make_plan(process)
    assert planned.report.refusals == ()
    return runs.start(planned, process.run_context(), run)


def test_replication_run_schedules_the_job_on_its_source_and_waits_for_completion(stage: Stage) -> None:
    began = stage.now

    report = start(stage.process("one"))

    assert report.state is RunState.DONE
    assert stage.commands_run == [SCHEDULE_NOW_ON_OWNER]
    assert stage.seconds["replication"] < stage.now - began < SCHEDULER_SECONDS + stage.seconds["replication"] + 10


@pytest.mark.slow
def test_replication_run_waits_for_a_run_in_progress_and_then_starts_a_new_one(stage: Stage) -> None:
    start_replication(stage, "100-0")

    report = start(stage.process("one"))

    assert [step.id for step in report.steps] == ["wait/100-0", "run/100-0"]
    assert report.state is RunState.DONE


@pytest.mark.slow
def test_replication_run_waits_for_another_job_of_the_same_guest(stage: Stage) -> None:
    stage.world.job("100-1", "pve03")
    start_replication(stage, "100-1")

    report = start(stage.process("one"))

    assert [step.id for step in report.steps] == ["wait/100-0", "run/100-0"]
    assert report.state is RunState.DONE


@pytest.mark.slow
def test_a_failed_replication_run_reports_its_error_and_does_not_block_later_runs(stage: Stage) -> None:
    stage.world.obstacles["replication", 100] = "No common base snapshot on volume(s) x\nand more"
    began = stage.now

    report = start(stage.process("one"))

    assert (report.state, report.exit_code) == (RunState.PARTLY, ExitCode.NEEDS_HANDS)
    assert "replication job 100-0 failed: No common base snapshot on volume(s) x" in report.steps[0].why
    assert stage.now - began < SCHEDULER_SECONDS + stage.seconds["replication"] + 10
    stage.world.obstacles.clear()
    assert start(stage.process("two"), "20261121-032204-0002").state is RunState.DONE


@pytest.mark.slow
def test_interrupting_the_wait_for_replication_does_not_block_later_runs(stage: Stage) -> None:
    process = stage.process("one")

    def interrupt(event: RunEvent) -> None:
        if event.event == "waiting":
            raise KeyboardInterrupt

    with pytest.raises(Interrupted, match="is closed; commands already started on the nodes keep running"):
        runs.start(make_plan(process), replace(process.run_context(), on_event=interrupt), "20261121-032104-0001")
    stage.advance_time(SCHEDULER_SECONDS + stage.seconds["replication"])

    assert start(stage.process("two"), "20261121-032204-0002").state is RunState.DONE


def test_replication_run_starts_nothing_if_the_job_has_synced_since_planning(stage: Stage) -> None:
    process = stage.process("one")
    planned = make_plan(process)
    start_replication(stage, "100-0")
    stage.advance_time(stage.seconds["replication"] + 1)

    report = runs.start(planned, process.run_context(), "20261121-032104-0001")

    assert (report.state, stage.commands_run) == (RunState.DONE, [])


def test_replication_run_is_refused_if_the_target_has_unreplicated_data(stage: Stage) -> None:
    world = stage.world
    world.pools.volume("pve02", "vm-100-disk-0", written=1)

    assert plan(stage).refusals == ("JOB-E-0005:100-0",)


def test_replication_run_refuses_a_job_that_the_scheduler_would_skip_and_says_why(stage: Stage) -> None:
    world = stage.world
    text = world.cfg or ""
    reasons = []
    for config in (text.replace("\ttarget", "\tdisable\n\ttarget"), f"{text.rstrip()}\n\tremove_job full\n"):
        world.cfg = config
        reasons.append(plan(stage).findings[0].message)
    world.cfg = text
    world.kill("pve02")
    reasons.append(plan(stage).findings[0].message)

    assert reasons == [
        "replication job 100-0 cannot run: the job is disabled; enable it with fab replication.enable 100-0",
        "replication job 100-0 cannot run: the job is being removed",
        "replication job 100-0 cannot run: target node pve02 is offline",
    ]
    assert plan(stage).refusals == ("JOB-E-0010:100-0",)
    assert job_options(stage, "100-0")["target"] == "pve02"
