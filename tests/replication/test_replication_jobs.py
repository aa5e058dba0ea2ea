"""Replication jobs made, changed, switched and removed in memory: by the right node, proven by replication.cfg."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from pvefleet.cluster.run import PlanReport, RunReport, RunState
from pvefleet.core.errors import Refused, UsageError
from pvefleet.engine import planning, runs
from pvefleet.engine.acceptance import Accept
from pvefleet.engine.procedure import Procedure
from pvefleet.facts.replication import REPLICATION
from pvefleet.guests.replication_jobs import JobSettings, jobs_are_removed
from pvefleet.replication.create import CreateJob
from pvefleet.replication.delete import DeleteJob
from pvefleet.replication.run import RunJob
from pvefleet.replication.steps import RemovalMode
from pvefleet.replication.update import DisableJob, EnableJob, UpdateJob
from tests.support.kill_points import KillPoints
from tests.support.pending_imports import add_import
from tests.support.pools import GIB
from tests.support.replication_stage import cluster, commands, copied, jobs, options
from tests.support.replication_world import ReplicationWorld
from tests.support.stage import Killed, Process, Stage
from tests.support.takeover import take_up

RUN = "20261121-032104-0001"
CREATE = CreateJob(100, "pve03", JobSettings("*/15"))
NAMED = Accept("JOB-E-0005", "100-0", "its disk was saved")


@pytest.fixture
def stage(tmp_path: Path) -> Stage:
    return cluster(tmp_path / "stage")


def planned(process: Process, procedure: Procedure[Any], *accepts: Accept) -> planning.Planned:
    return planning.plan(procedure, process.site().observe(procedure.reads), accepts)


def plan(stage: Stage, procedure: Procedure[Any], *accepts: Accept) -> PlanReport:
    return planned(stage.process("plan"), procedure, *accepts).report


def start(process: Process, procedure: Procedure[Any], *accepts: Accept) -> RunReport:
    made = planned(process, procedure, *accepts)
    assert made.report.refusals == ()
    return runs.start(made, process.site(), RUN)


def world_of(stage: Stage) -> ReplicationWorld:
    assert isinstance(stage.world, ReplicationWorld)
    return stage.world


STRANGER = (0, "own ssh-rsa AAAAnew\nknown ssh-rsa AAAAold\n", "")


@pytest.mark.parametrize(
    ("procedure", "target"), [(CREATE, "pve03"), (RunJob("100-0"), "pve02")], ids=["create", "run"]
)
def test_no_job_copies_to_a_node_that_its_own_cluster_takes_for_another(
    stage: Stage, procedure: Procedure[Any], target: str
) -> None:
    world_of(stage)[target].overrides["host-key"] = STRANGER

    assert [one.code for one in plan(stage, procedure).findings if one.subject == target] == ["NOD-W-0014"]
    assert any("NOD-W-0014" in one for one in plan(stage, procedure).refusals)


# -- create -----------------------------------------------------------------------------------------------------------


def test_a_job_is_made_with_the_next_free_number_on_the_node_of_its_guest(stage: Stage) -> None:
    settings = JobSettings("mon..fri 22:30", 10.0, "second copy")

    report = start(stage.process("one"), CreateJob(100, "pve03", settings))

    assert report.state is RunState.DONE
    assert stage.asked == [
        ("pve01", "pvesr create-local-job 100-1 pve03 --schedule 'mon..fri 22:30' --rate 10 --comment 'second copy'")
    ]
    assert options(stage, "100-1")["target"] == "pve03"


def test_the_plan_says_when_it_runs_by_the_clock_of_its_node(stage: Stage) -> None:
    (told,) = plan(stage, CreateJob(100, "pve03", JobSettings("22:30"))).findings

    assert told.code == "JOB-I-0007"
    assert (
        told.message
        == "replication job 100-1 runs at 22:30 every day, in the time zone of pve01 (Europe/Berlin); next runs:"
    )
    assert told.evidence == ("Wed 2026-11-18 22:30", "Thu 2026-11-19 22:30", "Fri 2026-11-20 22:30")


def test_a_node_is_told_by_the_name_that_the_cluster_has_for_it(stage: Stage) -> None:
    """hosts.toml may call it otherwise."""
    facts = stage.world.facts(*CREATE.reads)
    facts = replace(facts, nodes=tuple(replace(node, name=f"lab-{node.name}") for node in facts.nodes))

    report = planning.plan(CreateJob(100, "lab-pve03", JobSettings("*/15")), facts, ()).report

    assert report.refusals == ()
    assert report.steps[0].commands == ("lab-pve01: pvesr create-local-job 100-1 pve03 --schedule '*/15'",)


def test_a_schedule_that_means_something_else_has_to_be_accepted(stage: Stage) -> None:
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
def test_no_job_to_where_none_can_be(stage: Stage, target: str, why: str) -> None:
    assert plan(stage, CreateJob(100, target, JobSettings("*/15"))).refusals[-1] == why


def test_a_guest_that_does_not_exist_is_a_mistake_of_the_command_line(stage: Stage) -> None:
    with pytest.raises(UsageError, match="guest 999 does not exist"):
        plan(stage, CreateJob(999, "pve03", JobSettings("*/15")))


def test_without_quorum_nothing_is_made(stage: Stage) -> None:
    stage.world.kill("pve02")
    stage.world.kill("pve03")

    assert plan(stage, CREATE).refusals == ("replication.cfg could not be read on any quorate node",)


def killed_once_it_is_made(stage: Stage) -> Process:
    process = stage.process("one")

    def look(moment: int) -> None:
        if "100-1" in jobs(stage):
            process.kill_at = moment + 1

    process.at_moment = look
    return process


def test_taken_back_it_removes_its_own_copy_and_keeps_one_that_was_there(tmp_path: Path) -> None:
    for before, last in ((False, "pvesr delete 100-1"), (True, "pvesr delete 100-1 --keep 1")):
        stage = cluster(tmp_path / str(before))
        if before:
            copied(world_of(stage), 100, "pve03")
        with pytest.raises(Killed):
            start(killed_once_it_is_made(stage), CREATE)

        report = take_up(stage.process("two"), CreateJob, runs.undo, sweep="undone")

        assert report is not None
        assert report.state is RunState.UNDONE
        assert commands(stage)[-1] == last
        assert set(jobs(stage)) == {"100-0"}


# -- update, enable, disable ------------------------------------------------------------------------------------------


def test_only_what_is_named_changes(stage: Stage) -> None:
    start(stage.process("one"), UpdateJob("100-0", rate=50.0))
    start(stage.process("two"), UpdateJob("100-0", schedule="*/5", comment="shop"))
    start(stage.process("three"), UpdateJob("100-0", rate=0.0, comment=""))

    assert commands(stage) == [
        "pvesr update 100-0 --rate 50",
        "pvesr update 100-0 --schedule */5 --comment shop",
        "pvesr update 100-0 --delete rate,comment",
    ]
    assert options(stage, "100-0") == {"target": "pve02", "source": "pve01", "schedule": "*/5"}


def test_what_is_so_already_needs_no_step(stage: Stage) -> None:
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


def test_a_disabled_job_is_enabled_where_its_target_is_a_plain_copy(stage: Stage) -> None:
    start(stage.process("one"), DisableJob("100-0"))
    start(stage.process("two"), EnableJob("100-0"))

    assert commands(stage) == ["pvesr disable 100-0", "pvesr enable 100-0"]


@pytest.mark.parametrize("written", ["target pve01\n\tsource pve02", "target pve02\n\tsource pve01"])
def test_enabling_never_takes_away_what_the_old_source_wrote_last_unless_that_is_said(
    stage: Stage, written: str
) -> None:
    """The guest runs on pve02, from its copy; the job is off, and turned round now or in a minute; pve01 is back."""
    world = world_of(stage)
    world.cfg = f"local: 100-0\n\tdisable\n\t{written}\n\n"
    world.shared.confs[("pve02", "qemu", 100)] = world.shared.confs.pop(("pve01", "qemu", 100))
    world.pools.volume("pve01", "vm-100-disk-0", written=7 * 2**20)

    refused = plan(stage, EnableJob("100-0"))

    assert refused.refusals == ("JOB-E-0005:100-0",)
    assert refused.findings[0].evidence == ("rpool/data/vm-100-disk-0: 7.0 MiB written since its last snapshot",)
    start(stage.process("one"), EnableJob("100-0"), NAMED)
    assert stage.asked == [("pve02", "pvesr enable 100-0")]


def test_a_write_on_the_target_at_the_last_moment_keeps_the_job_disabled(stage: Stage) -> None:
    start(stage.process("one"), DisableJob("100-0"))
    process, run = stage.process("two"), "20261121-032104-0002"
    copy = world_of(stage).pools.volume("pve02", "vm-100-disk-0")

    def write(_moment: int) -> None:
        if not copy.written and (stage.root / "nodes/pve03/pvefleet/runs" / run / "header").exists():
            copy.written = 1
            stage.pass_time(3)

    made = planned(process, EnableJob("100-0"))
    process.at_moment = write
    report = runs.start(made, process.site(), run)

    assert report.state is RunState.REFUSED
    assert "disable" in options(stage, "100-0")


def test_an_unknown_job_is_a_mistake_of_the_command_line(stage: Stage) -> None:
    with pytest.raises(UsageError, match="replication job '100-7' does not exist"):
        plan(stage, DisableJob("100-7"))


# -- delete -----------------------------------------------------------------------------------------------------------


def test_a_job_is_waited_for_until_its_scheduler_has_removed_it(stage: Stage) -> None:
    began = stage.now

    report = start(stage.process("one"), DeleteJob("100-0"))

    assert report.state is RunState.DONE
    assert jobs(stage) == {}
    assert stage.now - began > 50


def test_deleting_a_replica_announces_its_unreplicated_data(stage: Stage) -> None:
    world_of(stage).pools.volume("pve02", "vm-100-disk-0", written=7 * 2**20)

    warning, advice = plan(stage, DeleteJob("100-0")).impact[2:]

    assert "only on pve02 is deleted too: rpool/data/vm-100-disk-0: 7.0 MiB written" in warning
    assert advice.endswith("guest.salvage pve02 --guests 100")


def test_the_plan_says_what_becomes_of_the_copy_and_asks_for_words_to_delete_it(stage: Stage) -> None:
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


def test_a_disabled_job_is_enabled_once_it_is_marked_or_an_older_scheduler_never_comes_to_it(stage: Stage) -> None:
    start(stage.process("one"), DisableJob("100-0"))
    start(stage.process("two"), DeleteJob("100-0", RemovalMode.KEEP))

    assert commands(stage)[1:] == ["pvesr delete 100-0 --keep 1", "pvesr enable 100-0"]


@pytest.mark.parametrize(
    ("dead", "how", "refused"),
    [
        ("pve02", RemovalMode.DELETE, True),
        ("pve02", RemovalMode.KEEP, False),
        ("pve01", RemovalMode.KEEP, True),
        ("pve01", RemovalMode.FORGET, False),
    ],
)
def test_what_nobody_would_ever_remove_is_refused(stage: Stage, dead: str, how: RemovalMode, refused: bool) -> None:
    stage.world.kill(dead)

    assert plan(stage, DeleteJob("100-0", how)).refusals == (("JOB-E-0008:100-0",) if refused else ())


def test_while_it_is_removed_the_error_that_keeps_it_there_is_told(stage: Stage) -> None:
    world_of(stage).states["pve01"]["100"]["local/pve02"] |= {"fail_count": 2, "error": "dataset is busy\nand more"}

    told = jobs_are_removed(stage.world.facts(REPLICATION), jobs=("100-0",))

    assert told.why == "replication job 100-0 still exists: dataset is busy"


def test_a_job_that_hangs_in_its_removal_can_still_be_forgotten(stage: Stage) -> None:
    world_of(stage).cfg = "local: 100-0\n\tremove_job full\n\ttarget pve02\n\tsource pve01\n\n"

    start(stage.process("one"), DeleteJob("100-0", RemovalMode.FORGET))

    assert commands(stage) == ["pvesr delete 100-0 --force 1"]
    assert jobs(stage) == {}


# -- the engine -------------------------------------------------------------------------------------------------------


@pytest.mark.sweep
def test_killed_at_any_moment_and_resumed_there_is_one_job(tmp_path: Path) -> None:
    points = KillPoints(cluster(tmp_path / "calm"))
    start(points.process, CREATE)

    for moment in points.each(points.process.moments // 5):
        stage = cluster(tmp_path / str(moment))
        with pytest.raises(Killed):
            start(stage.process("one", kill_at=moment), CREATE)
        report = take_up(stage.process("two"), CreateJob)
        assert report is None or report.state is RunState.DONE, moment
        asked = sum("create" in line for line in commands(stage))
        assert (asked, "100-1" in jobs(stage)) in ((0, False), (1, True)), moment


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
    ids=lambda one: one.name,
)
def test_nothing_is_asked_of_a_node_whose_etc_pve_takes_no_writes(stage: Stage, procedure: Procedure[Any]) -> None:
    world_of(stage).job("101-0", "pve02", disable=True)
    copied(world_of(stage), 101, "pve01", "pve02")
    assert plan(stage, procedure).refusals == ()

    stage.world["pve01"].pmxcfs = "read-only"

    (refusal,) = plan(stage, procedure).refusals
    assert refusal.endswith("/etc/pve on pve01 is read-only")


def test_a_number_that_was_taken_meanwhile_stops_it(stage: Stage) -> None:
    process = stage.process("one")
    made = planned(process, CREATE)
    world_of(stage).job("100-1", "pve09")

    with pytest.raises(Refused, match="the cluster has changed"):
        runs.start(made, process.site(), RUN)

    assert stage.asked == []


def test_room_is_looked_at_before(stage: Stage) -> None:
    world_of(stage).pools.free["pve03"] = GIB

    assert plan(stage, CREATE).refusals == ("JOB-E-0003:pve03",)


def test_delete_still_accepts_the_confirmation_text_of_release_0_2_0(stage: Stage) -> None:
    made = planned(stage.process("plan"), DeleteJob("100-0"))

    assert made.procedure.alternative_confirmations(made.premise) == ("delete the copy of 100-0",)
