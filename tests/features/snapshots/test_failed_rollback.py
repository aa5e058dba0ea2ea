"""Tests for a failed rollback, which leaves its guest stopped and locked, and for the advice that repairs it."""

from __future__ import annotations

import shlex
from pathlib import Path

import pytest

from pvefleet.core.errors import ExitCode
from pvefleet.engine import planning, runs
from pvefleet.engine.acceptance import Accept
from pvefleet.engine.demands import poll_for
from pvefleet.engine.reports.runs import RunReport, RunState
from pvefleet.features.guests.unlock import RemoveLock
from pvefleet.features.snapshots.rollback import RollbackGuest
from tests.support.in_memory.stage import Stage
from tests.support.in_memory.world import World
from tests.support.interrupted_runs import resume_open_run
from tests.support.plans import facts_for
from tests.support.scenarios.create_snapshots import kill_snapshot_task
from tests.support.scenarios.snapshots_rollback_guest import (
    RUN,
    make_rollback,
    plan_rollback,
    world_with_three_snapshots,
)

BUSY = "zfs error: cannot rollback 'rpool/data/{volume}': dataset is busy"
LATER_RUN = "20261121-040000-0002"


def fail_rollback(directory: Path, *, ha: bool = False, killed: bool = False) -> Stage:
    """Return an in-memory cluster on which a rollback with --start has failed midway and the cause is fixed."""
    stage = Stage(directory, world_with_three_snapshots(ha=ha))
    if killed:
        kill_snapshot_task(stage, "rollback", 100)
    else:
        stage.world.obstacles["rollback", 100] = "I/O error"
    process = stage.process("first")
    assert (
        runs.start(plan_rollback(process, make_rollback(start=True)), process.run_context(), RUN).state
        is RunState.STUCK
    )
    assert stage.leftover_files() == ["pve01: 100 is locked"]
    stage.world.obstacles.clear()
    return stage


def follow(stage: Stage, command: str) -> RunReport:
    """Run a printed snapshot.rollback command."""
    _, task, guest, snapshot, *options = shlex.split(command)
    assert task == RollbackGuest.name
    process = stage.process("advised")
    plan = plan_rollback(process, RollbackGuest(guest, snapshot, int(stage.now), start="--start" in options))
    assert plan.report.refusals == ()
    return runs.start(plan, process.run_context(), "20261121-050000-0003")


def locked_world() -> World:
    cluster = world_with_three_snapshots()
    conf = cluster.config(100)
    conf.options["lock"] = "rollback"
    cluster.save(100, conf)
    cluster["pve01"].vms[100] = "stopped"
    return cluster


@pytest.mark.slow
@pytest.mark.parametrize("killed", [False, True])
@pytest.mark.parametrize("ha", [False, True])
def test_resuming_a_failed_rollback_removes_the_lock_of_its_own_task(tmp_path: Path, ha: bool, killed: bool) -> None:
    stage = fail_rollback(tmp_path, ha=ha, killed=killed)

    report = resume_open_run(stage.process("second"), RollbackGuest)

    assert report is not None
    assert (report.state, stage.leftover_files(), stage.world["pve01"].vms[100]) == (RunState.DONE, [], "running")


def test_a_rollback_lock_that_appears_after_the_plan_is_not_removed(tmp_path: Path) -> None:
    site = Stage(tmp_path / "plan", world_with_three_snapshots()).process("plan").run_context()
    (lane,) = planning.plan(make_rollback(), facts_for(make_rollback(), site), ()).lanes
    context = Stage(tmp_path / "later", locked_world()).process("later").run_context()
    later = poll_for(context.observe, lane.steps[0].gate)

    reasons = {check(later).why for check in lane.steps[0].gate}

    assert "VM 100 is locked (rollback), but no task is running for it" in reasons


def test_the_lock_of_a_running_rollback_is_not_removed(tmp_path: Path) -> None:
    cluster = locked_world()
    cluster.task("pve01", "qmrollback", 100)
    stage = Stage(tmp_path, cluster)
    process = stage.process("first")

    report = runs.start(plan_rollback(process, make_rollback(wait=5.0)), process.run_context(), RUN)

    assert (report.state, stage.guest_commands, stage.leftover_files()) == (
        RunState.REFUSED,
        [],
        ["pve01: 100 is locked"],
    )


def test_a_locked_guest_is_not_rolled_back_past_newer_snapshots(tmp_path: Path) -> None:
    plan = plan_rollback(
        Stage(tmp_path, locked_world()).process("plan"),
        make_rollback("one"),
        Accept("SNT-W-0016", "100", "unused"),
    )

    assert "is locked (rollback)" in plan.report.refusals[0]


@pytest.mark.slow
def test_a_rollback_is_retried_if_the_dataset_is_briefly_busy(tmp_path: Path) -> None:
    stage = Stage(tmp_path, world_with_three_snapshots())
    stage.world.obstacles["rollback", 100] = BUSY.format(volume="vm-100-disk-0")
    stage.call_later(8.0, stage.world.obstacles.clear)
    process = stage.process("first")

    assert runs.start(plan_rollback(process, make_rollback()), process.run_context(), RUN).state is RunState.DONE
    assert stage.leftover_files() == []


@pytest.mark.slow
@pytest.mark.parametrize(
    ("volume", "command"),
    [
        ("vm-100-disk-0", "fuser -v /dev/zvol/rpool/data/vm-100-disk-0"),
        ("subvol-100-disk-0", "zfs list -H -o mountpoint rpool/data/subvol-100-disk-0 | xargs fuser -vm"),
    ],
)
def test_the_rollback_error_for_a_busy_dataset_says_how_to_find_its_users(
    tmp_path: Path, volume: str, command: str
) -> None:
    stage = Stage(tmp_path, world_with_three_snapshots())
    stage.world.obstacles["rollback", 100] = BUSY.format(volume=volume)
    process = stage.process("first")

    report = runs.start(plan_rollback(process, make_rollback()), process.run_context(), RUN)

    assert (report.state, command in report.steps[0].why) == (RunState.STUCK, True)


@pytest.mark.slow
def test_undo_reports_the_failed_rollback_and_advises_a_command_that_works(tmp_path: Path) -> None:
    stage = fail_rollback(tmp_path)

    report = resume_open_run(stage.process("second"), RollbackGuest, runs.undo, sweep="undone")

    assert report is not None
    assert (report.not_undone, report.exit_code) == (("rollback/100",), ExitCode.NEEDS_HANDS)
    assert follow(stage, report.next_command).state is RunState.DONE
    assert (stage.leftover_files(), stage.world["pve01"].vms[100]) == ([], "running")


@pytest.mark.slow
def test_aborting_a_failed_rollback_advises_a_command_that_repairs_the_guest(tmp_path: Path) -> None:
    stage = fail_rollback(tmp_path, ha=True)

    report = resume_open_run(stage.process("second"), RollbackGuest, runs.clean, sweep="cleaned")

    assert report is not None
    assert follow(stage, report.next_command).state is RunState.DONE
    assert stage.leftover_files() == []


@pytest.mark.slow
def test_a_completed_rollback_is_not_advised_again_if_a_later_step_fails(tmp_path: Path) -> None:
    stage = Stage(tmp_path, world_with_three_snapshots())
    stage.world.obstacles["start", 100] = "no such bridge"
    process = stage.process("first")

    report = runs.start(plan_rollback(process, make_rollback(start=True)), process.run_context(), RUN)

    assert [step.phase for step in report.steps] == ["done", "stuck"]
    assert not any("rollback" in line for line in report.next)


@pytest.mark.slow
def test_removing_a_rollback_lock_advises_repeating_the_rollback(tmp_path: Path) -> None:
    stage = Stage(tmp_path, locked_world())
    site = stage.process("unlock").run_context()
    plan = planning.plan(
        RemoveLock("100"),
        facts_for(RemoveLock("100"), site, [Accept("SNT-W-0013", "100", "known")]),
        [Accept("SNT-W-0013", "100", "known")],
    )

    report = runs.start(plan, site, LATER_RUN)

    command = report.next[-1].rpartition(": ")[2]
    assert command == "fab snapshot.rollback 100 three"
    assert follow(stage, command).state is RunState.DONE
