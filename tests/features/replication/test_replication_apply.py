"""Tests for replication.apply, which changes only the jobs that differ from the declarations in a file."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest

from pvefleet.core.errors import Refused, UsageError
from pvefleet.engine import planning, runs
from pvefleet.engine.acceptance import Accept
from pvefleet.engine.reports.runs import PlanReport, RunState
from pvefleet.features.guests.replicas.jobs import JobSettings
from pvefleet.features.replication.apply import ApplyJobs
from pvefleet.features.replication.declared_jobs import Declaration
from tests.support.in_memory.process import Killed, Process
from tests.support.in_memory.stage import Stage
from tests.support.in_memory.world import make_storage_world
from tests.support.interrupted_runs import resume_open_run
from tests.support.kill_points import KillPoints
from tests.support.operation_count import count_operations
from tests.support.plans import facts_for
from tests.support.replication_stage import make_replication_stage

RUN = "20261121-032104-0001"
BOTH = ("pve01", "pve02")


def entry(
    guests: str, *nodes: str, schedule: str = "*/15", rate: float | None = None, disabled: bool = False
) -> Declaration:
    return Declaration(guests, nodes, JobSettings(schedule, rate, "", disabled), comments=False)


def make_stage(directory: Path) -> Stage:
    """Return an in-memory cluster with VMs 100 and 101 on pve01 and VM 102 on pve02.

    VMs 100 and 102 are replicated between these two nodes, and job 102-0 has a comment. VM 102 is also replicated to
    pve03.
    """
    world = make_storage_world(3)
    world.job("100-0", "pve02")
    world.job("102-0", "pve01", on="pve02", comment="shop")
    world.job("102-1", "pve03", on="pve02")
    world.vm(101, "pve01", "scsi0: local-zfs:vm-101-disk-0,size=4G\ntags: db\n")
    world.add_replicas(100, "pve01", "pve02")
    world.add_replicas(101, "pve01")
    world.add_replicas(102, "pve01", "pve02", "pve03")
    return make_replication_stage(directory, world)


@pytest.fixture
def stage(tmp_path: Path) -> Stage:
    return make_stage(tmp_path / "stage")


def make_plan(process: Process, procedure: ApplyJobs) -> planning.Planned:
    return planning.plan(procedure, facts_for(procedure, process.run_context()), ())


def plan(stage: Stage, *entries: Declaration, prune: bool = False) -> PlanReport:
    return make_plan(stage.process("plan"), ApplyJobs(entries, prune)).report


def step_ids(report: PlanReport) -> list[str]:
    assert report.refusals == ()
    return [step.id for step in report.steps]


@pytest.mark.slow
def test_replication_apply_changes_only_differing_jobs_and_is_idempotent(stage: Stage) -> None:
    declarations = (entry("@all", *BOTH, schedule="*/5"),)
    process = stage.process("one")
    planned = make_plan(process, ApplyJobs(declarations))

    assert step_ids(planned.report) == ["create/101-0", "update/100-0", "update/102-0"]
    assert runs.start(planned, process.run_context(), RUN).state is RunState.DONE

    assert {job.id: (job.target, job.schedule) for job in stage.world.replication_jobs.values()} == {
        "100-0": ("pve02", "*/5"),
        "101-0": ("pve02", "*/5"),
        "102-0": ("pve01", "*/5"),
        "102-1": ("pve03", "*/15"),
    }
    assert stage.world.replication_jobs["102-0"].options["comment"] == "shop"
    assert step_ids(plan(stage, *declarations)) == []


def test_one_replication_declaration_matches_jobs_in_both_directions(stage: Stage) -> None:
    """VM 102 is on pve02 and VM 100 is on pve01, as they would be after a migration to the replica's node."""
    assert step_ids(plan(stage, entry("100,102", *BOTH))) == []


def test_replication_apply_reports_undeclared_jobs_and_deletes_them_only_with_prune(stage: Stage) -> None:
    kept, pruned = plan(stage, entry("100", *BOTH)), plan(stage, entry("100", *BOTH), prune=True)

    assert step_ids(kept) == []
    assert [(finding.code, finding.evidence) for finding in kept.findings] == [
        ("JOB-I-0011", ("102-0 to pve01", "102-1 to pve03"))
    ]
    assert step_ids(pruned) == ["prune"]
    assert (kept.confirmation, pruned.confirmation) == ("", "delete 2 replicas")
    assert (kept.impact, pruned.impact[0]) == ((), "the replicas of these jobs are deleted: 102-0, 102-1")
    assert pruned.steps[0].commands == ("pve01: pvesr delete 102-0", "pve01: pvesr delete 102-1")


def test_pruning_a_job_announces_the_unreplicated_data_on_its_target(stage: Stage) -> None:
    stage.world.pools.volume("pve02", "vm-100-disk-0", written=7 * 2**20)

    assert (
        "only on pve02 is deleted too: rpool/data/vm-100-disk-0: 7.0 MiB written" in plan(stage, prune=True).impact[2]
    )


@pytest.mark.slow
def test_prune_deletes_undeclared_jobs_and_forces_deletion_of_jobs_without_a_guest(stage: Stage) -> None:
    world = stage.world
    world.job("900-0", "pve02", exists=False, synced=None)
    process = stage.process("one")

    report = runs.start(make_plan(process, ApplyJobs((entry("100", *BOTH),), True)), process.run_context(), RUN)

    assert report.state is RunState.DONE
    assert stage.commands() == ["pvesr delete 102-0", "pvesr delete 102-1", "pvesr delete 900-0 --force 1"]
    assert set(stage.world.replication_jobs) == {"100-0"}


def test_a_replication_declaration_can_select_guests_by_tag(stage: Stage) -> None:
    assert step_ids(plan(stage, entry("@tag-db", "pve03"))) == ["create/101-0"]


@pytest.mark.parametrize(
    ("entries", "why"),
    [
        ([entry("100", *BOTH), entry("@all", "pve02")], "the file declares a replica of guest 100 on pve02 twice"),
        ([entry("100", "pve09")], "pve09 is not a cluster node"),
        ([entry("@tag-web", "pve02")], "no guest has this tag"),
    ],
)
def test_replication_apply_rejects_duplicate_replicas_and_unknown_nodes_or_tags(
    stage: Stage, entries: list[Declaration], why: str
) -> None:
    with pytest.raises(UsageError, match=why):
        plan(stage, *entries)


def test_replication_apply_refuses_to_enable_a_job_whose_target_has_unreplicated_data(stage: Stage) -> None:
    world = stage.world
    world.cfg = (world.cfg or "").replace("local: 100-0\n", "local: 100-0\n\tdisable\n")
    assert step_ids(plan(stage, entry("100", *BOTH))) == ["update/100-0"]

    world.pools.volume("pve02", "vm-100-disk-0", written=1)

    assert plan(stage, entry("100", *BOTH)).refusals == ("JOB-E-0005:100-0",)


def test_accepting_data_loss_for_one_replication_job_does_not_cover_another_job(stage: Stage) -> None:
    """After planning, data is written to the replica of job 100-0, for which no finding was accepted."""
    world = stage.world
    for job in ("100-0", "102-0"):
        world.cfg = (world.cfg or "").replace(f"local: {job}\n", f"local: {job}\n\tdisable\n")
    world.pools.volume("pve01", "vm-102-disk-0", written=1)
    process = stage.process("one")
    procedure = ApplyJobs((entry("100,102", *BOTH),))
    accepts = (Accept("JOB-E-0005", "102-0", "its disk was saved"),)
    planned = planning.plan(procedure, facts_for(procedure, process.run_context(), accepts), accepts)
    assert step_ids(planned.report) == ["update/100-0", "update/102-0"]

    def write(_moment: int) -> None:
        if (stage.root / "nodes/pve03/pvefleet/runs" / RUN / "header").exists():
            world.pools.volume("pve02", "vm-100-disk-0", written=1)

    process.on_kill_point = write
    report = runs.start(planned, process.run_context(), RUN)

    assert report.state is not RunState.DONE
    assert stage.world.replication_jobs["100-0"].is_disabled


def test_replication_apply_refuses_a_tag_selector_when_a_guest_config_is_unreadable(stage: Stage) -> None:
    world = stage.world
    world.shared.confs[("pve01", "qemu", 100)] = "a line that is none\n"

    with pytest.raises(
        Refused, match="cannot determine whether '@tag-db' selects guest 100: the required data could not be read"
    ):
        plan(stage, entry("@tag-db", *BOTH))


@pytest.mark.sweep
def test_replication_apply_completes_when_resumed_after_a_kill(tmp_path: Path) -> None:
    declarations = (entry("@all", *BOTH, schedule="*/5"),)

    def start(process: Process) -> None:
        runs.start(make_plan(process, ApplyJobs(declarations)), process.run_context(), RUN)

    points = KillPoints(make_stage(tmp_path / "calm"))
    start(points.process)

    for kill_point in points.each(points.process.kill_points_passed // 11):
        stage = make_stage(tmp_path / str(kill_point))
        with pytest.raises(Killed):
            start(stage.process("one", kill_at=kill_point))
        report = resume_open_run(stage.process("two"), ApplyJobs)
        if report is not None:
            assert report.state is RunState.DONE, kill_point
            assert step_ids(plan(stage, *declarations)) == [], kill_point


@pytest.mark.slow
def test_the_planning_cost_of_replication_apply_grows_linearly_with_the_entries() -> None:
    def operations(count: int) -> int:
        world = make_storage_world(3)
        for vmid in range(100, 100 + count):
            world.vm(vmid, "pve01", f"scsi0: local-zfs:vm-{vmid}-disk-0,size=4G\n")
            world.add_replicas(vmid, "pve01", "pve02")
            if vmid % 2:
                world.job(f"{vmid}-0", "pve02")
        procedure = ApplyJobs(tuple(entry(str(vmid), *BOTH, schedule="*/5") for vmid in range(100, 100 + count)))
        facts = facts_for(procedure, world)
        assert len(step_ids(planning.plan(procedure, facts, ()).report)) == count
        return count_operations(lambda: planning.plan(procedure, replace(facts), ()))

    assert operations(400) <= 12 * operations(40)
