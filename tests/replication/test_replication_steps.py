"""Jobs switched off and on by steps of a procedure: for good, or for the time of what is done in between."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import ClassVar

import pytest

from pvefleet.cluster.run import RunReport, RunState
from pvefleet.core.finding import Finding
from pvefleet.engine import planning, runs
from pvefleet.engine.procedure import Lane, Procedure
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.replication import REPLICATION
from pvefleet.facts.section import Section
from pvefleet.guests.replication_jobs import job_is_disabled, job_is_enabled
from pvefleet.replication.steps import READS, disable_step, enable_step
from tests.support.kill_points import KillPoints
from tests.support.replication_stage import pvesr
from tests.support.replication_world import ReplicationWorld
from tests.support.stage import Killed, Process, Stage
from tests.support.takeover import take_up

RUN = "20261121-032104-0001"
OFF, ON = "pvesr disable 100-0", "pvesr enable 100-0"


@dataclass(frozen=True)
class Premise:
    """Nothing."""


@dataclass(frozen=True)
class Pause(Procedure[Premise]):
    """A procedure that has a job disabled while it works."""

    name: ClassVar[str] = "test.pause"
    reads: ClassVar[frozenset[Section]] = READS
    premise_type: ClassVar[type[Premise]] = Premise

    job: str = "100-0"

    @property
    def summary(self) -> str:
        return "pause a job"

    def findings(self, facts: ClusterFacts) -> Iterator[Finding]:
        yield from ()

    def premise(self, facts: ClusterFacts) -> Premise:
        return Premise()

    def lanes(self, premise: Premise) -> Iterator[Lane]:
        off = disable_step(self.job, through="pve01", restored_by=f"enable/{self.job}")
        yield Lane((off, enable_step(self.job, through="pve01")))


def staged(folder: Path) -> Stage:
    world = ReplicationWorld(3)
    world.job("100-0", "pve02")
    return Stage(folder, world, pvesr)


def start(process: Process) -> RunReport:
    planned = planning.plan(Pause(), process.site().observe(Pause.reads), ())
    assert planned.report.refusals == ()
    return runs.start(planned, process.site(), RUN)


def facts(stage: Stage) -> ClusterFacts:
    return stage.world.facts(REPLICATION)


def test_a_job_is_disabled_for_the_time_and_enabled_again(tmp_path: Path) -> None:
    stage = staged(tmp_path / "stage")

    report = start(stage.process("one"))

    assert report.state is RunState.DONE
    assert [line for _, line in stage.asked] == [OFF, ON]
    assert job_is_enabled(facts(stage), job="100-0").met


@pytest.mark.sweep
@pytest.mark.parametrize("how", [runs.resume, runs.undo, runs.clean], ids=["resumed", "undone", "cleaned"])
def test_killed_at_any_moment_it_is_enabled_in_the_end(tmp_path: Path, how: object) -> None:
    points = KillPoints(staged(tmp_path / "calm"))
    start(points.process)

    for moment in points.each(5):
        stage = staged(tmp_path / str(moment))
        with pytest.raises(Killed):
            start(stage.process("one", kill_at=moment))
        take_up(stage.process("two"), Pause, how, sweep="taken up")  # type: ignore[arg-type]
        assert job_is_enabled(facts(stage), job="100-0").met, moment


def test_a_copy_of_the_jobs_without_quorum_proves_nothing(tmp_path: Path) -> None:
    stage = staged(tmp_path / "stage")
    stage.world.kill("pve02")
    stage.world.kill("pve03")

    assert job_is_disabled(facts(stage), job="100-0").why == "replication.cfg could not be read on any quorate node"
    assert job_is_disabled(facts(stage), job="999-0").met is False


def test_a_job_that_is_gone_is_not_run_and_cannot_be_enabled(tmp_path: Path) -> None:
    seen = facts(staged(tmp_path / "stage"))

    assert job_is_disabled(seen, job="100-7").met
    assert job_is_enabled(seen, job="100-7").why == "replication job 100-7 does not exist"
