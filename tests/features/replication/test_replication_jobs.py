"""Tests that create, update, enable, disable and delete replication jobs on an in-memory cluster.

Each command must run on the correct node, and its result is verified against replication.cfg.
"""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from pvefleet.core.errors import Refused, UsageError
from pvefleet.engine import planning, runs
from pvefleet.engine.acceptance import Accept
from pvefleet.engine.procedure import Procedure
from pvefleet.engine.reports.runs import PlanReport, RunReport, RunState
from pvefleet.facts.guests.replication import REPLICATION
from pvefleet.features.guests.replicas.jobs import JobSettings, jobs_are_removed
from pvefleet.features.replication.create import CreateJob
from pvefleet.features.replication.delete import DeleteJob
from pvefleet.features.replication.run import RunJob
from pvefleet.features.replication.steps import RemovalMode
from pvefleet.features.replication.update import DisableJob, EnableJob, UpdateJob
from tests.support.in_memory.process import Killed, Process
from tests.support.in_memory.stage import Stage
from tests.support.in_memory.state.pools import GIB
from tests.support.in_memory.world import World
from tests.support.interrupted_runs import resume_open_run
from tests.support.kill_points import KillPoints
from tests.support.pending_imports import add_import
from tests.support.plans import facts_for
from tests.support.replication_stage import job_options, make_replication_stage

RUN = "20261121-032104-0001"
CREATE = CreateJob(100, "pve03", JobSettings("*/15"))
ACCEPT_DATA_LOSS = Accept("JOB-E-0005", "100-0", "its disk was saved")


@pytest.fixture
def stage(tmp_path: Path) -> Stage:
    return make_replication_stage(tmp_path / "stage")


def make_plan(process: Process, procedure: Procedure[Any], *accepts: Accept) -> planning.Planned:
    return planning.plan(procedure, facts_for(procedure, process.run_context(), accepts), accepts)


def plan(stage: Stage, procedure: Procedure[Any], *accepts: Accept) -> PlanReport:
    return make_plan(stage.process("plan"), procedure, *accepts).report


def start(process: Process, procedure: Procedure[Any], *accepts: Accept) -> RunReport:
    planned = make_plan(process, procedure, *accepts)
    assert planned.report.refusals == ()
    return runs.start(planned, process.run_context(), RUN)


def world_of(stage: Stage) -> World:
    return stage.world


MISMATCHED_HOST_KEY = (0, "own ssh-rsa AAAAnew\nknown ssh-rsa AAAAold\n", "")


@pytest.mark.parametrize(
    ("procedure", "target"), [(CREATE, "pve03"), (RunJob("100-0"), "pve02")], ids=["create", "run"]
)
def test_replication_is_refused_if_the_target_host_key_differs_from_the_known_key(
    stage: Stage, procedure: Procedure[Any], target: str
) -> None:
    world_of(stage)[target].overrides["host-key"] = MISMATCHED_HOST_KEY

    assert [finding.code for finding in plan(stage, procedure).findings if finding.subject == target] == ["NOD-W-0014"]
    assert any("NOD-W-0014" in refusal for refusal in plan(stage, procedure).refusals)


# -- create -----------------------------------------------------------------------------------------------------------


def test_replication_create_uses_the_next_free_job_number_and_runs_on_the_guests_node(stage: Stage) -> None:
    settings = JobSettings("mon..fri 22:30", 10.0, "second copy")

    report = start(stage.process("one"), CreateJob(100, "pve03", settings))

    assert report.state is RunState.DONE
    assert stage.commands_run == [
        ("pve01", "pvesr create-local-job 100-1 pve03 --schedule 'mon..fri 22:30' --rate 10 --comment 'second copy'")
    ]
    assert job_options(stage, "100-1")["target"] == "pve03"


def test_the_replication_create_plan_lists_the_next_runs_in_the_source_time_zone(stage: Stage) -> None:
    (finding,) = plan(stage, CreateJob(100, "pve03", JobSettings("22:30"))).findings

    assert finding.code == "JOB-I-0007"
    assert finding.message == "replication job 100-1 runs at 22:30 every day, in the time zone of pve01 (Europe/Berlin)"
    assert finding.evidence == tuple(
        f"next run: {day} 22:30" for day in ("Wed 2026-11-18", "Thu 2026-11-19", "Fri 2026-11-20")
    )


def test_replication_create_passes_the_cluster_node_name_to_pvesr(stage: Stage) -> None:
    """The name of the node in hosts.toml can differ from its name in the cluster."""
    facts = facts_for(CREATE, stage.world)
    facts = replace(facts, nodes=tuple(replace(node, name=f"lab-{node.name}") for node in facts.nodes))

    report = planning.plan(CreateJob(100, "lab-pve03", JobSettings("*/15")), facts, ()).report

    assert report.refusals == ()
    assert report.steps[0].commands == ("lab-pve01: pvesr create-local-job 100-1 pve03 --schedule '*/15'",)


def test_replication_create_refuses_a_misleading_schedule_unless_accepted(stage: Stage) -> None:
    odd = CreateJob(100, "pve03", JobSettings("mon..fri 22"))

    assert plan(stage, odd).refusals == ("REP-I-0016:100-1",)
    assert plan(stage, odd, Accept("REP-I-0016", "", "every hour is meant")).refusals == ()


@pytest.mark.parametrize(
    ("target", "why"),
    [
        ("pve01", "cannot replicate guest 100 to pve01: the guest is on that node"),
        ("pve02", "job 100-0 already replicates guest 100 to pve02"),
        ("pve09", "pve09 is not a cluster node"),
    ],
)
def test_replication_create_refuses_the_guests_own_node_and_duplicate_or_unknown_targets(
    stage: Stage, target: str, why: str
) -> None:
    assert plan(stage, CreateJob(100, target, JobSettings("*/15"))).refusals[-1] == why


def test_replication_create_raises_a_usage_error_for_an_unknown_guest(stage: Stage) -> None:
    with pytest.raises(UsageError, match="guest 999 does not exist"):
        plan(stage, CreateJob(999, "pve03", JobSettings("*/15")))


def test_replication_create_is_refused_without_quorum(stage: Stage) -> None:
    stage.world.kill("pve02")
    stage.world.kill("pve03")

    assert plan(stage, CREATE).refusals == (
        "replication.cfg could not be read on any quorate node: no reachable node has quorum",
    )


def test_a_refusal_for_unknown_quorum_names_the_timeout(stage: Stage) -> None:
    stage.world.override("quorum", (124, "", ""))

    assert plan(stage, CREATE).refusals[-1].endswith("timed out")


def process_killed_after_job_creation(stage: Stage) -> Process:
    process = stage.process("one")

    def kill_after_creation(kill_point: int) -> None:
        if "100-1" in stage.world.replication_jobs:
            process.kill_at = kill_point + 1

    process.on_kill_point = kill_after_creation
    return process


@pytest.mark.slow
def test_undoing_replication_create_deletes_a_new_replica_but_keeps_a_preexisting_one(tmp_path: Path) -> None:
    for replica_existed, last_command in ((False, "pvesr delete 100-1"), (True, "pvesr delete 100-1 --keep 1")):
        stage = make_replication_stage(tmp_path / str(replica_existed))
        if replica_existed:
            stage.world.add_replicas(100, "pve03")
        with pytest.raises(Killed):
            start(process_killed_after_job_creation(stage), CREATE)

        report = resume_open_run(stage.process("two"), CreateJob, runs.undo, sweep="undone")

        assert report is not None
        assert report.state is RunState.UNDONE
        assert stage.commands()[-1] == last_command
        assert set(stage.world.replication_jobs) == {"100-0"}


# -- update, enable, disable ------------------------------------------------------------------------------------------


@pytest.mark.slow
def test_replication_update_changes_only_the_given_settings(stage: Stage) -> None:
    start(stage.process("one"), UpdateJob("100-0", rate=50.0))
    start(stage.process("two"), UpdateJob("100-0", schedule="*/5", comment="shop"))
    start(stage.process("three"), UpdateJob("100-0", rate=0.0, comment=""))

    assert stage.commands() == [
        "pvesr update 100-0 --rate 50",
        "pvesr update 100-0 --schedule */5 --comment shop",
        "pvesr update 100-0 --delete rate,comment",
    ]
    assert job_options(stage, "100-0") == {"target": "pve02", "source": "pve01", "schedule": "*/5"}


def test_updating_or_enabling_a_job_plans_no_steps_if_nothing_would_change(stage: Stage) -> None:
    for procedure in (UpdateJob("100-0", schedule="*/15"), EnableJob("100-0")):
        report = plan(stage, procedure)
        assert (report.steps, report.refusals) == ((), ())


def test_a_run_onto_an_unrelated_replica_is_refused_with_the_command_that_renames_it(stage: Stage) -> None:
    world_of(stage).pools.volume("pve02", "vm-100-disk-0").snapshots[:] = [("__replicate_100-0_1__", 1, 900)]

    report = plan(stage, RunJob("100-0"))
    assert report.refusals == ("JOB-E-0004:100-0",)
    assert "zfs rename rpool/data/vm-100-disk-0 rpool/data/old-vm-100-disk-0" in report.findings[0].fix

    add_import(world_of(stage)["pve02"], 100)
    assert plan(stage, RunJob("100-0")).refusals == ("GST-E-0048:100",)


@pytest.mark.slow
def test_a_disabled_job_can_be_enabled_if_its_replica_has_no_unreplicated_data(stage: Stage) -> None:
    start(stage.process("one"), DisableJob("100-0"))
    start(stage.process("two"), EnableJob("100-0"))

    assert stage.commands() == ["pvesr disable 100-0", "pvesr enable 100-0"]


@pytest.mark.parametrize("written", ["target pve01\n\tsource pve02", "target pve02\n\tsource pve01"])
def test_enabling_a_job_that_would_overwrite_unreplicated_data_is_refused_unless_accepted(
    stage: Stage, written: str
) -> None:
    """The guest runs from its replica on pve02, and pve01 is online again.

    The job is disabled. The scheduler has already reversed the job or will do so within a minute.
    """
    world = world_of(stage)
    world.cfg = f"local: 100-0\n\tdisable\n\t{written}\n\n"
    world.shared.confs[("pve02", "qemu", 100)] = world.shared.confs.pop(("pve01", "qemu", 100))
    world.pools.volume("pve01", "vm-100-disk-0", written=7 * 2**20)

    refused = plan(stage, EnableJob("100-0"))

    assert refused.refusals == ("JOB-E-0005:100-0",)
    assert refused.findings[0].evidence == ("rpool/data/vm-100-disk-0: 7.0 MiB written since its last snapshot",)
    start(stage.process("one"), EnableJob("100-0"), ACCEPT_DATA_LOSS)
    assert stage.commands_run == [("pve02", "pvesr enable 100-0")]


@pytest.mark.slow
def test_a_write_to_the_replica_after_planning_keeps_the_job_disabled(stage: Stage) -> None:
    start(stage.process("one"), DisableJob("100-0"))
    process, run = stage.process("two"), "20261121-032104-0002"
    replica = world_of(stage).pools.volume("pve02", "vm-100-disk-0")

    def write(_moment: int) -> None:
        if not replica.written and (stage.root / "nodes/pve03/pvefleet/runs" / run / "header").exists():
            replica.written = 1
            stage.advance_time(3)

    planned = make_plan(process, EnableJob("100-0"))
    process.on_kill_point = write
    report = runs.start(planned, process.run_context(), run)

    assert report.state is RunState.REFUSED
    assert "disable" in job_options(stage, "100-0")


@pytest.mark.parametrize("jobs", ["100-7", "100-0,100-7"])
def test_replication_disable_raises_a_usage_error_for_an_unknown_job(stage: Stage, jobs: str) -> None:
    with pytest.raises(UsageError, match="replication job '100-7' does not exist"):
        plan(stage, DisableJob(jobs))


def test_replication_disable_changes_each_enabled_job_of_a_list_once(stage: Stage) -> None:
    world_of(stage).job("101-0", "pve02", disable=True)
    stage.world.job("100-1", "pve03")

    start(stage.process("one"), DisableJob("101-0,100-0,100-1,100-0"))

    assert stage.commands() == ["pvesr disable 100-0", "pvesr disable 100-1"]
    assert not plan(stage, DisableJob("100-0,100-1")).steps


# -- delete -----------------------------------------------------------------------------------------------------------


@pytest.mark.slow
def test_replication_delete_waits_until_the_scheduler_has_removed_the_job(stage: Stage) -> None:
    began = stage.now

    report = start(stage.process("one"), DeleteJob("100-0"))

    assert report.state is RunState.DONE
    assert stage.world.replication_jobs == {}
    assert stage.now - began > 10


def test_deleting_a_replica_announces_its_unreplicated_data(stage: Stage) -> None:
    world_of(stage).pools.volume("pve02", "vm-100-disk-0", written=7 * 2**20)

    warning, advice = plan(stage, DeleteJob("100-0")).impact[2:]

    assert "only on pve02 is deleted too: rpool/data/vm-100-disk-0: 7.0 MiB written" in warning
    assert advice.endswith("guest.salvage pve02 --guests 100")


def test_replication_delete_states_its_impact_and_needs_confirmation_to_delete_a_replica(stage: Stage) -> None:
    deleted, kept = plan(stage, DeleteJob("100-0")), plan(stage, DeleteJob("100-0", RemovalMode.KEEP))

    assert deleted.confirmation == "delete the replica of 100-0"
    assert deleted.findings[0].message == "the replica of guest 100 on pve02 will be deleted"
    assert deleted.findings[0].evidence == ("rpool/data/vm-100-disk-0: 4.0 GiB", "other replicas: none")
    assert deleted.impact == (
        "guest 100 is not interrupted, but can no longer fail over to pve02",
        "guest 100 has no other replica",
    )
    assert kept.impact == ("guest 100 is no longer replicated to pve02",)
    assert kept.confirmation == ""
    assert kept.findings[0].message == "the replica of guest 100 on pve02 is kept, but no longer updated"


@pytest.mark.slow
def test_deleting_a_disabled_job_enables_it_so_that_older_schedulers_remove_it(stage: Stage) -> None:
    start(stage.process("one"), DisableJob("100-0"))
    start(stage.process("two"), DeleteJob("100-0", RemovalMode.KEEP))

    assert stage.commands()[1:] == ["pvesr delete 100-0 --keep 1", "pvesr enable 100-0"]


@pytest.mark.parametrize(
    ("dead", "how", "refused"),
    [
        ("pve02", RemovalMode.DELETE, True),
        ("pve02", RemovalMode.KEEP, False),
        ("pve01", RemovalMode.KEEP, True),
        ("pve01", RemovalMode.FORGET, False),
    ],
)
def test_replication_delete_is_refused_if_a_dead_node_would_block_the_removal(
    stage: Stage, dead: str, how: RemovalMode, refused: bool
) -> None:
    stage.world.kill(dead)

    assert plan(stage, DeleteJob("100-0", how)).refusals == (("JOB-E-0008:100-0",) if refused else ())


def test_the_job_removal_check_reports_the_error_that_blocks_the_removal(stage: Stage) -> None:
    world_of(stage).states["pve01"]["100"]["local/pve02"] |= {"fail_count": 2, "error": "dataset is busy\nand more"}

    verdict = jobs_are_removed(stage.world.facts(REPLICATION), jobs=("100-0",))

    assert verdict.why == "replication job 100-0 still exists: dataset is busy"


def test_a_replication_job_stuck_in_removal_can_be_force_deleted_with_forget(stage: Stage) -> None:
    world_of(stage).cfg = "local: 100-0\n\tremove_job full\n\ttarget pve02\n\tsource pve01\n\n"

    start(stage.process("one"), DeleteJob("100-0", RemovalMode.FORGET))

    assert stage.commands() == ["pvesr delete 100-0 --force 1"]
    assert stage.world.replication_jobs == {}


# -- the engine -------------------------------------------------------------------------------------------------------


@pytest.mark.sweep
def test_replication_disable_resumed_after_a_kill_disables_all_jobs_of_its_list(tmp_path: Path) -> None:
    def make_stage(name: str) -> Stage:
        stage = make_replication_stage(tmp_path / name)
        stage.world.job("100-1", "pve03")
        return stage

    points, procedure = KillPoints(make_stage("calm")), DisableJob("100-0,100-1")
    start(points.process, procedure)

    for kill_point in points.each(points.process.kill_points_passed // 5):
        stage = make_stage(str(kill_point))
        with pytest.raises(Killed):
            start(stage.process("one", kill_at=kill_point), procedure)
        resume_open_run(stage.process("two"), DisableJob)
        assert stage.commands() in ([], ["pvesr disable 100-0", "pvesr disable 100-1"]), kill_point


@pytest.mark.sweep
def test_replication_create_resumed_after_a_kill_creates_the_job_at_most_once(tmp_path: Path) -> None:
    points = KillPoints(make_replication_stage(tmp_path / "calm"))
    start(points.process, CREATE)

    for kill_point in points.each(points.process.kill_points_passed // 5):
        stage = make_replication_stage(tmp_path / str(kill_point))
        with pytest.raises(Killed):
            start(stage.process("one", kill_at=kill_point), CREATE)
        report = resume_open_run(stage.process("two"), CreateJob)
        assert report is None or report.state is RunState.DONE, kill_point
        create_count = sum("create" in line for line in stage.commands())
        assert (create_count, "100-1" in stage.world.replication_jobs) in ((0, False), (1, True)), kill_point


@pytest.mark.parametrize(
    "procedure",
    [
        CREATE,
        UpdateJob("100-0", rate=5.0),
        DisableJob("100-0"),
        EnableJob("101-0"),
        DeleteJob("100-0"),
        RunJob("100-0"),
    ],
    ids=lambda procedure: procedure.name,
)
def test_replication_job_commands_are_refused_if_etc_pve_is_read_only_on_the_source(
    stage: Stage, procedure: Procedure[Any]
) -> None:
    world_of(stage).job("101-0", "pve02", disable=True)
    stage.world.add_replicas(101, "pve01", "pve02")
    assert plan(stage, procedure).refusals == ()

    stage.world["pve01"].pmxcfs = "read-only"

    (refusal,) = plan(stage, procedure).refusals
    assert refusal.endswith("/etc/pve on pve01 is read-only")


def test_replication_create_is_refused_if_the_job_id_is_taken_after_planning(stage: Stage) -> None:
    process = stage.process("one")
    planned = make_plan(process, CREATE)
    world_of(stage).job("100-1", "pve09")

    with pytest.raises(Refused, match="the cluster has changed"):
        runs.start(planned, process.run_context(), RUN)

    assert stage.commands_run == []


def test_replication_create_is_refused_if_the_target_pool_lacks_space(stage: Stage) -> None:
    world_of(stage).pools.free["pve03"] = GIB

    assert plan(stage, CREATE).refusals == ("JOB-E-0003:pve03",)
