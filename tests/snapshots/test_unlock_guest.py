"""snapshot.unlock in memory: only a lock that a task has left, and only where it is seen that none works under it."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from pvefleet.cluster.run import PlanReport, RunState
from pvefleet.core.errors import UsageError
from pvefleet.engine import planning, runs
from pvefleet.engine.acceptance import Accept
from pvefleet.engine.procedure import Procedure
from pvefleet.snapshots.create import CreateSnapshots
from pvefleet.snapshots.delete_and_prune import DeleteSnapshots
from pvefleet.snapshots.rollback import RollbackGuest
from pvefleet.snapshots.unlock import UnlockGuest
from tests.support.kill_points import KillPoints
from tests.support.snapshot_stage import SnapshotStage, SnapshotWorld, staged
from tests.support.stage import Killed, Process
from tests.support.takeover import give_up_stray_leases, take_up
from tests.support.world import NOW


def locked(folder: Path, lock: str = "") -> SnapshotStage:
    made = SnapshotWorld()
    made.vm(100, "pve01", f"lock: {lock}\n" if lock else "")
    made.vm(101, "pve02")
    return staged(folder, made)


def planned(stage: SnapshotStage, *accepts: Accept, guest: str = "100") -> planning.Planned:
    procedure = UnlockGuest(guest)
    return planning.plan(procedure, stage.process("one").site().observe(procedure.reads), accepts)


def found(report: PlanReport) -> list[str]:
    return [one.code for one in report.findings]


def test_a_lock_that_was_left_is_taken_off(tmp_path: Path) -> None:
    stage = locked(tmp_path / "stage", "snapshot-delete")
    plan = planned(stage)
    assert (plan.report.refusals, found(plan.report)) == ((), [])

    report = runs.start(plan, stage.process("two").site(), "20261121-032104-0001")

    assert report.state is RunState.DONE
    assert "lock" not in stage.guests.conf(100).options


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
def test_one_that_a_task_may_hold_is_not(
    tmp_path: Path, lock: str, node: str, kind: str, vmid: int | str, refused: bool
) -> None:
    stage = locked(tmp_path / "stage", lock)
    stage.guests.task(node, kind, vmid)

    assert ("SNT-E-0011" in found(planned(stage).report)) is refused


def test_a_backup_of_many_may_hold_what_its_own_snapshot_of_a_container_takes(tmp_path: Path) -> None:
    made = SnapshotWorld()
    made.ct(100, "pve01", "lock: snapshot\n\n[vzdump]\nsnapstate: prepare\nsnaptime: 1\n")
    made.task("pve01", "vzdump", "")

    assert found(planned(staged(tmp_path / "stage", made)).report) == ["SNT-E-0011"]


def test_what_the_guest_is_is_no_lock_that_was_left(tmp_path: Path) -> None:
    assert found(planned(locked(tmp_path / "one", "suspended")).report) == ["SNT-E-0010"]


@pytest.mark.parametrize("lock", ["create", "destroyed"])
def test_a_guest_that_was_being_made_or_removed_can_be_unlocked_and_is_told_not_to_be_whole(
    tmp_path: Path, lock: str
) -> None:
    stage = locked(tmp_path / "stage", lock)
    plan = planned(stage)
    assert (plan.report.refusals, found(plan.report)) == ((), ["SNT-W-0034"])

    assert runs.start(plan, stage.process("two").site(), "20261121-032104-0001").state is RunState.DONE
    assert "lock" not in stage.guests.conf(100).options


def test_a_task_elsewhere_is_not_ruled_out_while_a_node_is_away(tmp_path: Path) -> None:
    """A migration's task runs on the node that the guest leaves."""
    for lock, codes in (("migrate", ["SNT-E-0012"]), ("snapshot", [])):
        stage = locked(tmp_path / lock, lock)
        stage.guests.kill("pve03")
        assert found(planned(stage).report) == codes


def test_a_rollback_that_was_broken_off_is_a_risk_taken_by_name(tmp_path: Path) -> None:
    stage = locked(tmp_path / "stage", "rollback")

    assert planned(stage).report.refusals == ("SNT-W-0013:100",)
    assert planned(stage, Accept("SNT-W-0013", "100", "it is rolled back anew")).report.refusals == ()


def test_without_a_lock_there_is_nothing_to_do(tmp_path: Path) -> None:
    report = planned(locked(tmp_path / "stage")).report

    assert (report.steps, report.refusals, found(report)) == ((), (), ["SNT-I-0014"])


def test_it_is_about_one_guest(tmp_path: Path) -> None:
    with pytest.raises(UsageError, match="'@all' selects 2 guests"):
        planned(locked(tmp_path / "stage"), guest="@all")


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
def test_the_tool_killed_at_any_moment_with_its_task_leaves_no_lock_that_is_not_taken_off_once_the_run_is_cleaned(
    tmp_path: Path, procedure: Procedure[Any], accept: str
) -> None:
    def fresh(folder: Path) -> SnapshotStage:
        made = SnapshotWorld()
        made.vm(100, "pve01", "parent: old\n\n[old]\nsnaptime: 1000\n")
        return staged(folder, made, dies={100})

    def begin(process: Process) -> None:
        site = process.site()
        runs.start(planning.plan(procedure, site.observe(procedure.reads), ()), site, "20261121-032104-0001")

    points = KillPoints(fresh(tmp_path / "calm"))
    begin(points.process)
    locks = 0
    for moment in points.each(anchored=True):
        stage = fresh(tmp_path / str(moment))
        with pytest.raises(Killed):
            begin(stage.process("one", kill_at=moment))
        stage.pass_time(10.0)
        left = stage.guests.conf(100).options.get("lock")
        take_up(stage.process("two"), type(procedure), runs.clean, sweep="cleaned, and its guest unlocked")
        give_up_stray_leases(stage.process("two"))
        if left:
            plan = planned(stage, *([Accept(accept, "100", "it is rolled back anew")] if accept else []))
            assert runs.start(plan, stage.process("three").site(), "20261121-032204-0002").state is RunState.DONE
            locks += 1
        assert "lock" not in stage.guests.conf(100).options, moment
    assert locks
