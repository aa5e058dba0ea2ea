"""A job run at once, in memory: asked for on its own node, watched until the copy is there, or has failed."""

from __future__ import annotations

from dataclasses import replace
from functools import partial
from pathlib import Path

import pytest

from pvefleet.cluster.run import PlanReport, RunEvent, RunReport, RunState
from pvefleet.core.errors import ExitCode, Interrupted
from pvefleet.engine import planning, runs
from pvefleet.replication.run import RunJob
from tests.support.replication_stage import PASS, TAKES, cluster, options, run
from tests.support.replication_world import ReplicationWorld
from tests.support.stage import Process, Stage

NOW_ON_ITS_OWNER = ("pve01", "pvesr schedule-now 100-0")


@pytest.fixture
def stage(tmp_path: Path) -> Stage:
    return cluster(tmp_path / "stage")


def planned(process: Process) -> planning.Planned:
    procedure = RunJob("100-0")
    return planning.plan(procedure, process.site().observe(procedure.reads), ())


def plan(stage: Stage) -> PlanReport:
    return planned(stage.process("plan")).report


def start(process: Process, run: str = "20261121-032104-0001") -> RunReport:
    made = planned(process)
    assert made.report.refusals == ()
    return runs.start(made, process.site(), run)


def test_it_is_done_when_the_copy_is_there(stage: Stage) -> None:
    began = stage.now

    report = start(stage.process("one"))

    assert report.state is RunState.DONE
    assert stage.asked == [NOW_ON_ITS_OWNER]
    assert PASS + TAKES < stage.now - began < PASS + TAKES + 10


def test_a_run_under_way_copies_what_is_older_than_the_wish_so_another_one_follows(stage: Stage) -> None:
    run(stage, "100-0")

    report = start(stage.process("one"))

    assert [step.id for step in report.steps] == ["wait/100-0", "run/100-0"]
    assert report.state is RunState.DONE


def test_a_run_waits_for_another_job_of_the_same_guest(stage: Stage) -> None:
    stage.world.job("100-1", "pve03")
    run(stage, "100-1")

    report = start(stage.process("one"))

    assert [step.id for step in report.steps] == ["wait/100-0", "run/100-0"]
    assert report.state is RunState.DONE


def test_a_run_that_fails_ends_the_waiting_with_its_reason_and_keeps_nobody_out(stage: Stage) -> None:
    stage.later(5, partial(run, stage, "100-0", error="No common base snapshot on volume(s) x\nand more"))
    began = stage.now

    report = start(stage.process("one"))

    assert (report.state, report.exit_code) == (RunState.PARTLY, ExitCode.NEEDS_HANDS)
    assert "replication job 100-0 failed: No common base snapshot on volume(s) x" in report.steps[0].why
    assert stage.now - began < 40
    assert start(stage.process("two"), "20261121-032204-0002").state is RunState.DONE


def test_whoever_no_longer_waits_for_the_copy_keeps_nobody_out(stage: Stage) -> None:
    process = stage.process("one")

    def interrupt(event: RunEvent) -> None:
        if event.event == "waiting":
            raise KeyboardInterrupt

    with pytest.raises(Interrupted, match="is closed; commands already started on the nodes keep running"):
        runs.start(planned(process), replace(process.site(), on_event=interrupt), "20261121-032104-0001")
    stage.pass_time(PASS + TAKES)

    assert start(stage.process("two"), "20261121-032204-0002").state is RunState.DONE


def test_a_run_between_plan_and_consent_is_as_good_as_one_that_was_asked_for(stage: Stage) -> None:
    process = stage.process("one")
    made = planned(process)
    run(stage, "100-0")
    stage.pass_time(TAKES + 1)

    report = runs.start(made, process.site(), "20261121-032104-0001")

    assert (report.state, stage.asked) == (RunState.DONE, [])


def test_a_run_never_takes_away_what_only_its_target_has(stage: Stage) -> None:
    world = stage.world
    assert isinstance(world, ReplicationWorld)
    world.pools.volume("pve02", "vm-100-disk-0", written=1)

    assert plan(stage).refusals == ("JOB-E-0005:100-0",)


def test_what_the_scheduler_would_pass_over_is_refused_with_the_reason(stage: Stage) -> None:
    world = stage.world
    assert isinstance(world, ReplicationWorld)
    text = world.cfg or ""
    reasons = []
    for spoilt in (text.replace("\ttarget", "\tdisable\n\ttarget"), f"{text.rstrip()}\n\tremove_job full\n"):
        world.cfg = spoilt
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
    assert options(stage, "100-0")["target"] == "pve02"
