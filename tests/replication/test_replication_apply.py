"""Jobs made as a file asks for them: the difference alone is done, and a second time there is none."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest

from pvefleet.cluster.run import PlanReport, RunState
from pvefleet.core.errors import Refused, UsageError
from pvefleet.engine import planning, runs
from pvefleet.engine.acceptance import Accept
from pvefleet.guests.replication_jobs import JobSettings
from pvefleet.replication.apply import ApplyJobs
from pvefleet.replication.declared_jobs import Declaration
from tests.support.kill_points import KillPoints
from tests.support.operations import count_operations
from tests.support.replication_stage import cluster, commands, copied, jobs
from tests.support.replication_world import ReplicationWorld
from tests.support.stage import Killed, Process, Stage
from tests.support.takeover import take_up

RUN = "20261121-032104-0001"
BOTH = ("pve01", "pve02")


def entry(
    guests: str, *nodes: str, schedule: str = "*/15", rate: float | None = None, disabled: bool = False
) -> Declaration:
    return Declaration(guests, nodes, JobSettings(schedule, rate, "", disabled), comments=False)


def staged(folder: Path) -> Stage:
    """100 and 101 on pve01, 102 on pve02; 100 and 102 are copied between the two, 102 with a comment, and to pve03."""
    world = ReplicationWorld(3)
    world.job("100-0", "pve02")
    world.job("102-0", "pve01", on="pve02", comment="shop")
    world.job("102-1", "pve03", on="pve02")
    world.vm(101, "pve01", "scsi0: local-zfs:vm-101-disk-0,size=4G\ntags: db\n")
    copied(world, 100, "pve01", "pve02")
    copied(world, 101, "pve01")
    copied(world, 102, "pve01", "pve02", "pve03")
    return cluster(folder, world)


@pytest.fixture
def stage(tmp_path: Path) -> Stage:
    return staged(tmp_path / "stage")


def planned(process: Process, procedure: ApplyJobs) -> planning.Planned:
    return planning.plan(procedure, process.site().observe(procedure.reads), ())


def plan(stage: Stage, *entries: Declaration, prune: bool = False) -> PlanReport:
    return planned(stage.process("plan"), ApplyJobs(entries, prune)).report


def steps(report: PlanReport) -> list[str]:
    assert report.refusals == ()
    return [step.id for step in report.steps]


def test_the_difference_is_done_and_a_second_run_finds_none(stage: Stage) -> None:
    asked = (entry("@all", *BOTH, schedule="*/5"),)
    process = stage.process("one")
    made = planned(process, ApplyJobs(asked))

    assert steps(made.report) == ["create/101-0", "update/100-0", "update/102-0"]
    assert runs.start(made, process.site(), RUN).state is RunState.DONE

    assert {job.id: (job.target, job.schedule) for job in jobs(stage).values()} == {
        "100-0": ("pve02", "*/5"),
        "101-0": ("pve02", "*/5"),
        "102-0": ("pve01", "*/5"),
        "102-1": ("pve03", "*/15"),
    }
    assert jobs(stage)["102-0"].options["comment"] == "shop"
    assert steps(plan(stage, *asked)) == []


def test_a_guest_that_has_migrated_to_its_copy_is_still_as_the_file_has_it(stage: Stage) -> None:
    """102 is on pve02 and 100 on pve01: one entry holds for both directions."""
    assert steps(plan(stage, entry("100,102", *BOTH))) == []


def test_what_the_file_does_not_ask_for_is_named_and_only_deleted_where_that_is_wanted(stage: Stage) -> None:
    kept, pruned = plan(stage, entry("100", *BOTH)), plan(stage, entry("100", *BOTH), prune=True)

    assert steps(kept) == []
    assert [(one.code, one.evidence) for one in kept.findings] == [("JOB-I-0011", ("102-0 to pve01", "102-1 to pve03"))]
    assert steps(pruned) == ["prune"]
    assert (kept.confirmation, pruned.confirmation) == ("", "delete 2 replicas")
    assert (kept.impact, pruned.impact[0]) == ((), "the replicas of these jobs are deleted: 102-0, 102-1")
    assert pruned.steps[0].commands == ("pve01: pvesr delete 102-0", "pve01: pvesr delete 102-1")


def test_pruning_a_job_announces_the_unreplicated_data_on_its_target(stage: Stage) -> None:
    stage.world.pools.volume("pve02", "vm-100-disk-0", written=7 * 2**20)

    assert (
        "only on pve02 is deleted too: rpool/data/vm-100-disk-0: 7.0 MiB written" in plan(stage, prune=True).impact[2]
    )


def test_pruned_jobs_are_marked_together_and_those_without_a_guest_are_struck_out(stage: Stage) -> None:
    world = stage.world
    assert isinstance(world, ReplicationWorld)
    world.job("900-0", "pve02", exists=False, synced=None)
    process = stage.process("one")

    report = runs.start(planned(process, ApplyJobs((entry("100", *BOTH),), True)), process.site(), RUN)

    assert report.state is RunState.DONE
    assert commands(stage) == ["pvesr delete 102-0", "pvesr delete 102-1", "pvesr delete 900-0 --force 1"]
    assert set(jobs(stage)) == {"100-0"}


def test_guests_may_be_named_by_their_tags(stage: Stage) -> None:
    assert steps(plan(stage, entry("@tag-db", "pve03"))) == ["create/101-0"]


@pytest.mark.parametrize(
    ("entries", "why"),
    [
        ([entry("100", *BOTH), entry("@all", "pve02")], "the file declares a replica of guest 100 on pve02 twice"),
        ([entry("100", "pve09")], "pve09 is not a cluster node"),
        ([entry("@tag-web", "pve02")], "no guest has this tag"),
    ],
)
def test_a_file_that_cannot_be_meant_is_a_mistake(stage: Stage, entries: list[Declaration], why: str) -> None:
    with pytest.raises(UsageError, match=why):
        plan(stage, *entries)


def test_enabling_a_job_never_takes_away_what_only_its_target_has(stage: Stage) -> None:
    world = stage.world
    assert isinstance(world, ReplicationWorld)
    world.cfg = (world.cfg or "").replace("local: 100-0\n", "local: 100-0\n\tdisable\n")
    assert steps(plan(stage, entry("100", *BOTH))) == ["update/100-0"]

    world.pools.volume("pve02", "vm-100-disk-0", written=1)

    assert plan(stage, entry("100", *BOTH)).refusals == ("JOB-E-0005:100-0",)


def test_what_is_given_up_for_one_job_is_not_given_up_for_another(stage: Stage) -> None:
    """Between plan and act somebody writes to the copy of a job of which nothing was accepted."""
    world = stage.world
    assert isinstance(world, ReplicationWorld)
    for job in ("100-0", "102-0"):
        world.cfg = (world.cfg or "").replace(f"local: {job}\n", f"local: {job}\n\tdisable\n")
    world.pools.volume("pve01", "vm-102-disk-0", written=1)
    process = stage.process("one")
    procedure = ApplyJobs((entry("100,102", *BOTH),))
    accepts = (Accept("JOB-E-0005", "102-0", "its disk was saved"),)
    made = planning.plan(procedure, process.site().observe(procedure.reads), accepts)
    assert steps(made.report) == ["update/100-0", "update/102-0"]

    def write(_moment: int) -> None:
        if (stage.root / "nodes/pve03/pvefleet/runs" / RUN / "header").exists():
            world.pools.volume("pve02", "vm-100-disk-0", written=1)

    process.at_moment = write
    report = runs.start(made, process.site(), RUN)

    assert report.state is not RunState.DONE
    assert jobs(stage)["100-0"].is_disabled


def test_a_guest_whose_tags_nobody_knows_stops_it(stage: Stage) -> None:
    world = stage.world
    assert isinstance(world, ReplicationWorld)
    world.shared.confs[("pve01", "qemu", 100)] = "a line that is none\n"

    with pytest.raises(
        Refused, match="cannot determine whether '@tag-db' selects guest 100: the required data could not be read"
    ):
        plan(stage, entry("@tag-db", *BOTH))


@pytest.mark.sweep
def test_killed_in_the_middle_it_goes_on_with_what_is_left(tmp_path: Path) -> None:
    asked = (entry("@all", *BOTH, schedule="*/5"),)

    def start(process: Process) -> None:
        runs.start(planned(process, ApplyJobs(asked)), process.site(), RUN)

    points = KillPoints(staged(tmp_path / "calm"))
    start(points.process)

    for moment in points.each(points.process.moments // 11):
        stage = staged(tmp_path / str(moment))
        with pytest.raises(Killed):
            start(stage.process("one", kill_at=moment))
        report = take_up(stage.process("two"), ApplyJobs)
        if report is not None:
            assert report.state is RunState.DONE, moment
            assert steps(plan(stage, *asked)) == [], moment


def test_the_plan_grows_linearly_with_the_entries() -> None:
    def operations(count: int) -> int:
        world = ReplicationWorld(3)
        for vmid in range(100, 100 + count):
            world.vm(vmid, "pve01", f"scsi0: local-zfs:vm-{vmid}-disk-0,size=4G\n")
            copied(world, vmid, "pve01", "pve02")
            if vmid % 2:
                world.job(f"{vmid}-0", "pve02")
        asked = ApplyJobs(tuple(entry(str(vmid), *BOTH, schedule="*/5") for vmid in range(100, 100 + count)))
        facts = world.facts(*asked.reads)
        assert len(steps(planning.plan(asked, facts, ()).report)) == count
        return count_operations(lambda: planning.plan(asked, replace(facts), ()))

    assert operations(400) <= 12 * operations(40)


def test_prune_still_accepts_the_confirmation_text_of_release_0_2_0(stage: Stage) -> None:
    made = planned(stage.process("plan"), ApplyJobs((entry("100", *BOTH),), prune=True))

    assert made.procedure.alternative_confirmations(made.premise) == ("delete 2 copies",)
