"""A stopped run blocks other changes, but not the rescue of a guest that it does not concern."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from pvefleet.engine import journal_copies, lease, planning, runs
from pvefleet.engine.acceptance import Accept
from pvefleet.engine.lease import Lease, LeaseHeld
from pvefleet.engine.procedure import Procedure
from pvefleet.engine.reports.runs import RunReport, RunState
from pvefleet.features.guests.unlock import RemoveLock
from pvefleet.features.snapshots.create import CreateSnapshots
from pvefleet.features.snapshots.rollback import RollbackGuest
from tests.support.in_memory.process import Killed
from tests.support.in_memory.stage import Stage
from tests.support.interrupted_runs import resume_open_run
from tests.support.plans import facts_for
from tests.support.scenarios.snapshots_rollback_guest import (
    RUN,
    make_rollback,
    plan_rollback,
    world_with_three_snapshots,
)

NODES = ["pve01", "pve02", "pve03"]


def cluster(directory: Path) -> Stage:
    """Return an in-memory cluster in which the rollback of VM 100 fails, and VMs 201 and 202 have stale locks."""
    model = world_with_three_snapshots(ha=True)
    for vmid in (201, 202):
        model.vm(vmid, "pve02", "lock: backup\n")
    model.vm(203, "pve02", "scsi0: local-zfs:vm-203-disk-0,size=4G\n")
    model.obstacles["rollback", 100] = "I/O error"
    return Stage(directory, model)


@pytest.fixture
def stage(tmp_path: Path) -> Stage:
    """Return an in-memory cluster with a failed, open rollback."""
    stage = cluster(tmp_path)
    process = stage.process("rollback")
    assert runs.start(plan_rollback(process, make_rollback()), process.run_context(), RUN).state is RunState.STUCK
    stage.world.obstacles.clear()
    return stage


def change(stage: Stage, procedure: Procedure[Any], *accepts: Accept, number: int = 2) -> RunReport:
    site = stage.process(f"change-{number}").run_context()
    plan = planning.plan(procedure, facts_for(procedure, site, accepts), accepts)
    assert plan.report.refusals == ()
    return runs.start(plan, site, f"20261121-040000-000{number}")


def lease_holders(stage: Stage) -> list[str]:
    leases = journal_copies.read_runs(stage.process("reader").run_context()).leases
    return [held.node for held in leases if held.run == RUN]


@pytest.mark.slow
def test_other_guests_are_rescued_and_the_stopped_run_keeps_its_lease_and_resumes(stage: Stage) -> None:
    reports = [change(stage, RemoveLock(str(vmid)), number=vmid - 199) for vmid in (201, 202)]

    assert [report.state for report in reports] == [RunState.DONE] * 2
    assert reports[0].next[0].startswith(f"run {RUN} concerns other guests and is still open;")
    assert lease_holders(stage) == NODES
    assert (stage.root / "locks/pvefleet/owner").read_text() == f"{RUN}\n"
    resumed = resume_open_run(stage.process("resume"), RollbackGuest)
    assert resumed is not None
    assert (resumed.state, stage.leftover_files()) == (RunState.DONE, [])


@pytest.mark.slow
def test_a_dead_lease_holder_does_not_block_unlocking_a_guest_outside_the_stopped_run(stage: Stage) -> None:
    stage.world.kill("pve03")

    assert change(stage, RemoveLock("201")).state is RunState.DONE
    assert lease_holders(stage) == NODES[:2]


@pytest.mark.slow
def test_a_stopped_run_blocks_unlocking_its_own_guest(stage: Stage) -> None:
    with pytest.raises(LeaseHeld):
        change(stage, RemoveLock("100"), Accept("SNT-W-0013", "100", "known"))

    assert lease_holders(stage) == NODES


def test_a_stopped_run_blocks_a_routine_snapshot_of_an_unrelated_guest(stage: Stage) -> None:
    with pytest.raises(LeaseHeld):
        change(stage, CreateSnapshots("203", "later"))


@pytest.mark.slow
@pytest.mark.parametrize(("timer", "blocks"), [("pvefleet-fallback", True), ("pvefleet-blackbox", False)])
def test_an_armed_revert_timer_blocks_a_guest_rescue_but_the_black_box_timer_does_not(
    stage: Stage, timer: str, blocks: bool
) -> None:
    stage.world["pve03"].units[f"{timer}.timer"] = "active"

    if blocks:
        with pytest.raises(LeaseHeld):
            change(stage, RemoveLock("201"))
    else:
        assert change(stage, RemoveLock("201")).state is RunState.DONE
    assert lease_holders(stage) == NODES


@pytest.mark.slow
def test_a_running_task_blocks_a_guest_rescue_during_a_stopped_run(stage: Stage) -> None:
    stage.world["pve03"].overrides["detached-tasks"] = (0, "task other\nunit active\nsaid works\n", "")

    with pytest.raises(LeaseHeld):
        change(stage, RemoveLock("201"))


@pytest.mark.slow
def test_an_unreadable_task_list_blocks_a_guest_rescue_during_a_stopped_run(stage: Stage) -> None:
    stage.world["pve03"].overrides["detached-tasks"] = (124, "", "")

    with pytest.raises(LeaseHeld):
        change(stage, RemoveLock("201"))


@pytest.mark.slow
def test_a_resume_that_has_just_taken_the_lease_blocks_unlocking_another_guest(stage: Stage) -> None:
    site = stage.process("resume").run_context()
    lease.take(Lease(RUN, 2, site.owner), [site.nodes["pve03"]], site.on_nodes, quorate=())

    with pytest.raises(LeaseHeld):
        change(stage, RemoveLock("201"))

    assert lease_holders(stage) == NODES


def test_a_run_whose_process_may_be_alive_blocks_unlocking_another_guest(tmp_path: Path) -> None:
    stage = cluster(tmp_path)
    process = stage.process("rollback", kill_at=20)
    with pytest.raises(Killed):
        runs.start(plan_rollback(process, make_rollback()), process.run_context(), RUN)
    stage.advance_time(60.0)
    assert len(journal_copies.read_runs(stage.process("reader").run_context()).runs) == 1

    with pytest.raises(LeaseHeld):
        change(stage, RemoveLock("201"))


def kill_rollback(directory: Path, workstation: str) -> Stage:
    """Return a cluster with an open rollback whose process was killed on *workstation*, and whose task has ended."""
    stage = cluster(directory)
    process = stage.process(workstation, kill_at=20)
    with pytest.raises(Killed):
        runs.start(plan_rollback(process, make_rollback()), process.run_context(), RUN)
    stage.advance_time(60.0)
    return stage


@pytest.mark.slow
def test_a_run_killed_on_this_workstation_does_not_block_unlocking_another_guest(tmp_path: Path) -> None:
    stage = kill_rollback(tmp_path, "change-2")

    assert change(stage, RemoveLock("201")).state is RunState.DONE
    assert lease_holders(stage) == NODES


def test_a_live_run_on_this_workstation_blocks_unlocking_another_guest(tmp_path: Path) -> None:
    stage = kill_rollback(tmp_path, "change-2")

    with journal_copies.mark_active(stage.process("change-2").runs_directory, RUN), pytest.raises(LeaseHeld):
        change(stage, RemoveLock("201"))


@pytest.mark.slow
def test_a_killed_run_resumed_on_another_workstation_blocks_unlocking_another_guest(tmp_path: Path) -> None:
    stage = kill_rollback(tmp_path, "change-2")
    with pytest.raises(Killed):
        resume_open_run(stage.process("elsewhere", kill_at=22), RollbackGuest)
    stage.advance_time(60.0)
    assert journal_copies.read_runs(stage.process("reader").run_context()).runs[0].entries[-1].epoch == 2

    with pytest.raises(LeaseHeld):
        change(stage, RemoveLock("201"))
