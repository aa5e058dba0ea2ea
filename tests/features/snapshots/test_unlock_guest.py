"""Tests for snapshot.unlock, which removes a task's lock only if no running task can still hold it."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from pvefleet.core.errors import UsageError
from pvefleet.engine import planning, runs
from pvefleet.engine.acceptance import Accept
from pvefleet.engine.procedure import Procedure
from pvefleet.engine.reports.runs import PlanReport, RunState
from pvefleet.features.snapshots.create import CreateSnapshots
from pvefleet.features.snapshots.delete import DeleteSnapshots
from pvefleet.features.snapshots.rollback import RollbackGuest
from pvefleet.features.snapshots.unlock import UnlockGuest
from tests.support.in_memory.node import NOW
from tests.support.in_memory.process import Killed, Process
from tests.support.in_memory.stage import Stage
from tests.support.in_memory.world import make_storage_world
from tests.support.interrupted_runs import release_stray_leases, resume_open_run
from tests.support.kill_points import KillPoints
from tests.support.plans import facts_for
from tests.support.scenarios.create_snapshots import kill_snapshot_task


def stage_with_lock(directory: Path, lock: str = "") -> Stage:
    cluster = make_storage_world()
    cluster.vm(100, "pve01", f"lock: {lock}\n" if lock else "")
    cluster.vm(101, "pve02")
    return Stage(directory, cluster)


def planned(stage: Stage, *accepts: Accept, guest: str = "100") -> planning.Planned:
    procedure = UnlockGuest(guest)
    return planning.plan(procedure, facts_for(procedure, stage.process("one").run_context(), accepts), accepts)


def finding_codes(report: PlanReport) -> list[str]:
    return [finding.code for finding in report.findings]


def test_snapshot_unlock_removes_a_stale_lock(tmp_path: Path) -> None:
    stage = stage_with_lock(tmp_path / "stage", "snapshot-delete")
    plan = planned(stage)
    assert (plan.report.refusals, finding_codes(plan.report)) == ((), [])

    report = runs.start(plan, stage.process("two").run_context(), "20261121-032104-0001")

    assert report.state is RunState.DONE
    assert "lock" not in stage.world.config(100).options


@pytest.mark.parametrize(
    ("lock", "node", "kind", "vmid", "refused"),
    [
        ("snapshot", "pve01", "qmsnapshot", 100, True),
        ("snapshot", "pve01", "qmsnapshot", 101, False),
        ("backup", "pve01", "vzdump", "", True),
        ("snapshot", "pve01", "vzdump", "", False),
        ("snapshot", "pve01", "vncproxy", 100, False),
        ("rollback", "pve01", "vzdump", "", False),
        ("migrate", "pve02", "qmigrate", 100, True),
        ("clone", "pve02", "qmclone", 101, True),
        ("create", "pve01", "vzclone", 101, True),
        ("create", "pve01", "qmrestore", 100, True),
        ("create", "pve01", "qmrestore", 101, False),
    ],
)
def test_snapshot_unlock_refuses_a_lock_that_a_running_task_may_hold(
    tmp_path: Path, lock: str, node: str, kind: str, vmid: int | str, refused: bool
) -> None:
    stage = stage_with_lock(tmp_path / "stage", lock)
    stage.world.task(node, kind, vmid)

    assert ("SNT-E-0011" in finding_codes(planned(stage).report)) is refused


def test_snapshot_unlock_refuses_a_container_whose_vzdump_snapshot_is_in_progress(tmp_path: Path) -> None:
    cluster = make_storage_world()
    cluster.ct(100, "pve01", "lock: snapshot\n\n[vzdump]\nsnapstate: prepare\nsnaptime: 1\n")
    cluster.task("pve01", "vzdump", "")

    assert finding_codes(planned(Stage(tmp_path / "stage", cluster)).report) == ["SNT-E-0011"]


def test_snapshot_unlock_refuses_the_lock_of_a_suspended_guest(tmp_path: Path) -> None:
    assert finding_codes(planned(stage_with_lock(tmp_path / "one", "suspended")).report) == ["SNT-E-0010"]


@pytest.mark.parametrize("lock", ["create", "destroyed"])
def test_removing_a_create_or_destroyed_lock_warns_that_the_guest_may_be_incomplete(tmp_path: Path, lock: str) -> None:
    stage = stage_with_lock(tmp_path / "stage", lock)
    plan = planned(stage)
    assert (plan.report.refusals, finding_codes(plan.report)) == ((), ["SNT-W-0034"])

    assert runs.start(plan, stage.process("two").run_context(), "20261121-032104-0001").state is RunState.DONE
    assert "lock" not in stage.world.config(100).options


def test_snapshot_unlock_refuses_a_migrate_lock_while_another_node_is_offline(tmp_path: Path) -> None:
    """A migration task runs on the source node, which may be the offline node."""
    for lock, codes in (("migrate", ["SNT-E-0012"]), ("snapshot", [])):
        stage = stage_with_lock(tmp_path / lock, lock)
        stage.world.kill("pve03")
        assert finding_codes(planned(stage).report) == codes


def test_removing_the_lock_of_an_interrupted_rollback_is_refused_unless_accepted(tmp_path: Path) -> None:
    stage = stage_with_lock(tmp_path / "stage", "rollback")

    assert planned(stage).report.refusals == ("SNT-W-0013:100",)
    assert planned(stage, Accept("SNT-W-0013", "100", "it is rolled back anew")).report.refusals == ()


def test_snapshot_unlock_plans_no_steps_for_an_unlocked_guest(tmp_path: Path) -> None:
    report = planned(stage_with_lock(tmp_path / "stage")).report

    assert (report.steps, report.refusals, finding_codes(report)) == ((), (), ["SNT-I-0014"])


def test_snapshot_unlock_rejects_a_selector_that_matches_several_guests(tmp_path: Path) -> None:
    with pytest.raises(UsageError, match="'@all' selects 2 guests"):
        planned(stage_with_lock(tmp_path / "stage"), guest="@all")


@pytest.mark.sweep
@pytest.mark.parametrize(
    ("procedure", "accept"),
    [
        (CreateSnapshots("100", "new"), ""),
        (DeleteSnapshots(guests="100", snapshot="old"), ""),
        (RollbackGuest("100", "old", int(NOW)), "SNT-W-0013"),
    ],
    ids=lambda value: getattr(value, "name", ""),
)
def test_any_lock_left_by_a_killed_snapshot_run_can_be_removed_after_cleaning_the_run(
    tmp_path: Path, procedure: Procedure[Any], accept: str
) -> None:
    def make_stage(directory: Path) -> Stage:
        cluster = make_storage_world()
        cluster.vm(100, "pve01", "parent: old\n\n[old]\nsnaptime: 1000\n")
        stage = Stage(directory, cluster)
        kill_snapshot_task(stage, "(snapshot|delsnapshot|rollback)", 100)
        return stage

    def begin(process: Process) -> None:
        site = process.run_context()
        runs.start(planning.plan(procedure, facts_for(procedure, site), ()), site, "20261121-032104-0001")

    points = KillPoints(make_stage(tmp_path / "calm"))
    begin(points.process)
    locks = 0
    for kill_point in points.each(anchored=True):
        stage = make_stage(tmp_path / str(kill_point))
        with pytest.raises(Killed):
            begin(stage.process("one", kill_at=kill_point))
        stage.advance_time(10.0)
        stale_lock = stage.world.config(100).options.get("lock")
        resume_open_run(stage.process("two"), type(procedure), runs.clean, sweep="cleaned, and its guest unlocked")
        release_stray_leases(stage.process("two"))
        if stale_lock:
            plan = planned(stage, *([Accept(accept, "100", "it is rolled back anew")] if accept else []))
            assert runs.start(plan, stage.process("three").run_context(), "20261121-032204-0002").state is RunState.DONE
            locks += 1
        assert "lock" not in stage.world.config(100).options, kill_point
    assert locks
