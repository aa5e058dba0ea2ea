"""Tests for the steps with which a procedure disables and enables replication jobs."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import ClassVar

import pytest

from pvefleet.core.finding import Finding
from pvefleet.engine import planning, runs
from pvefleet.engine.lanes import Lane
from pvefleet.engine.procedure import Procedure
from pvefleet.engine.reports.runs import RunReport, RunState
from pvefleet.engine.steps import Revert
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.guests.replication import REPLICATION
from pvefleet.features.guests.replicas.jobs import job_is_disabled, job_is_enabled
from pvefleet.features.replication.steps import disable_step, enable_step
from pvefleet.model.verdict import evaluate
from tests.support.in_memory.process import Killed, Process
from tests.support.in_memory.stage import Stage
from tests.support.in_memory.world import make_storage_world
from tests.support.interrupted_runs import resume_open_run
from tests.support.kill_points import KillPoints
from tests.support.plans import facts_for

RUN = "20261121-032104-0001"
OFF, ON = "pvesr disable 100-0", "pvesr enable 100-0"


@dataclass(frozen=True)
class Premise:
    """An empty premise."""


@dataclass(frozen=True)
class Pause(Procedure[Premise]):
    """A procedure that disables a replication job temporarily and then enables it again."""

    name: ClassVar[str] = "test.pause"

    job: str = "100-0"

    @property
    def summary(self) -> str:
        return "pause a job"

    def findings(self, facts: ClusterFacts) -> Iterator[Finding]:
        yield from ()

    def premise(self, facts: ClusterFacts) -> Premise:
        return Premise()

    def lanes(self, premise: Premise) -> Iterator[Lane]:
        on = enable_step(self.job, through="pve01")
        yield Lane((replace(disable_step(self.job, through="pve01"), revert=Revert.in_lane(on)), on))


def make_stage(directory: Path) -> Stage:
    world = make_storage_world(3)
    world.job("100-0", "pve02")
    return Stage(directory, world)


def start(process: Process) -> RunReport:
    planned = planning.plan(Pause(), facts_for(Pause(), process.run_context()), ())
    assert planned.report.refusals == ()
    return runs.start(planned, process.run_context(), RUN)


def facts(stage: Stage) -> ClusterFacts:
    return stage.world.facts(REPLICATION)


@pytest.mark.slow
def test_a_temporarily_disabled_replication_job_is_enabled_again(tmp_path: Path) -> None:
    stage = make_stage(tmp_path / "stage")

    report = start(stage.process("one"))

    assert report.state is RunState.DONE
    assert [line for _, line in stage.commands_run] == [OFF, ON]
    assert job_is_enabled(facts(stage), job="100-0").met


@pytest.mark.sweep
@pytest.mark.parametrize("how", [runs.resume, runs.undo, runs.clean], ids=["resumed", "undone", "cleaned"])
def test_a_temporarily_disabled_job_is_enabled_by_resume_undo_or_clean_after_a_kill(
    tmp_path: Path, how: object
) -> None:
    points = KillPoints(make_stage(tmp_path / "calm"))
    start(points.process)

    for kill_point in points.each(5):
        stage = make_stage(tmp_path / str(kill_point))
        with pytest.raises(Killed):
            start(stage.process("one", kill_at=kill_point))
        resume_open_run(stage.process("two"), Pause, how, sweep="taken up")  # type: ignore[arg-type]
        assert job_is_enabled(facts(stage), job="100-0").met, kill_point


def test_the_job_disabled_check_fails_without_a_quorate_copy_of_replication_cfg(tmp_path: Path) -> None:
    stage = make_stage(tmp_path / "stage")
    stage.world.kill("pve02")
    stage.world.kill("pve03")

    verdict = evaluate(partial(job_is_disabled, job="100-0"), facts(stage))
    assert verdict.why == "replication.cfg on a quorate node could not be read"
    assert evaluate(partial(job_is_disabled, job="999-0"), facts(stage)).met is False


def test_a_nonexistent_replication_job_counts_as_disabled_and_not_as_enabled(tmp_path: Path) -> None:
    cluster_facts = facts(make_stage(tmp_path / "stage"))

    assert job_is_disabled(cluster_facts, job="100-7").met
    assert job_is_enabled(cluster_facts, job="100-7").why == "replication job 100-7 does not exist"
