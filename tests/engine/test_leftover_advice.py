"""Tests the advice of a run, ``run.show`` and ``cluster.status`` after a native failure, and lock removal on resume."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from pathlib import Path

import pytest

from pvefleet.core.errors import ExitCode
from pvefleet.engine.reports.runs import RunState
from tests.gates.scenarios import SCENARIOS
from tests.support.failed_runs import FailedRun, find_leftover
from tests.support.native_leftovers import Ending

RUN = "20261121-040000-0001"
RESUME = f"fab run.resume {RUN} --yes"
ROLLBACK = ("snapshot.rollback", "qm rollback 100")
Fail = Callable[[str, str, Ending, str], FailedRun]


def _fail(
    directory: Path, monkeypatch: pytest.MonkeyPatch, name: str, call: str, ending: Ending, left: str
) -> FailedRun:
    return FailedRun(directory, monkeypatch, SCENARIOS[name], call, find_leftover(call, ending, left))


@pytest.fixture
def fail(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Fail:
    return partial(_fail, tmp_path, monkeypatch)


@pytest.mark.slow
def test_a_failed_rollback_advises_the_resume(fail: Fail) -> None:
    assert fail(*ROLLBACK, Ending.ERROR, "half rolled back").advice == RESUME


def test_a_failed_join_advises_the_resume(fail: Fail) -> None:
    assert fail("cluster.join", "pvecm add", Ending.KILLED, "listed without configuration").advice == RESUME


@pytest.mark.slow
def test_a_failover_with_a_failed_start_advises_guest_start_and_keeps_its_salvage_note(fail: Fail) -> None:
    run = fail("guest.failover", "qm start 101", Ending.ERROR, "unchanged")

    assert run.advice == f"fab run.clean --run {RUN}"
    assert run.operator.type(run.advice) == "fab guest.start 101"
    assert any("guest.salvage pve02" in line for line in run.operator.last.next)


@pytest.mark.slow
def test_a_failed_restore_advises_the_resume(fail: Fail) -> None:
    assert fail("guest.restore, dead node", "qmrestore 101", Ending.KILLED, "partial volume").advice == RESUME


@pytest.mark.slow
def test_a_reboot_that_leaves_its_guest_stopped_advises_the_start(fail: Fail) -> None:
    assert fail("guest.reboot", "pct reboot 102", Ending.ERROR, "stopped").advice == "fab guest.start 102"


@pytest.mark.slow
def test_a_second_instance_is_stopped_before_the_migrate_lock_is_removed(fail: Fail) -> None:
    run = fail("guest.migrate", "qm migrate 101", Ending.KILLED, "instance on target")

    assert run.follow_advice(run.start) == [
        "fab guest.list 101",
        "on pve01: systemctl stop 101.scope",
        "fab guest.list 101",
        "fab guest.unlock 101",
    ]


@pytest.mark.slow
def test_an_open_run_is_aborted_before_its_guest_is_repaired(fail: Fail) -> None:
    run = fail("node.reboot", "pct migrate 102", Ending.KILLED, "locked on source")

    assert run.follow_advice(run.start) == [
        f"fab run.clean --run {RUN}",
        "fab guest.unlock 102",
        "fab guest.start 102",
        "fab node.undrain pve02",
    ]


@pytest.mark.slow
def test_an_undo_that_leaves_a_migrate_lock_is_not_reported_as_complete(fail: Fail) -> None:
    run = fail("node.undrain", "qm migrate 110", Ending.KILLED, "locked on source")

    advice = run.operator.type(f"fab run.undo {RUN}")

    assert (run.operator.last.not_undone, advice) == (("move/110",), "fab guest.unlock 110")
    assert run.operator.last.exit_code is ExitCode.NEEDS_HANDS
    run.operator.type(f"fab run.show {RUN}")
    assert run.operator.last.not_undone == ("move/110",)
    run.operator.type("fab run.list")
    assert [row.not_undone for row in run.operator.last.runs] == [1]


@pytest.mark.slow
def test_a_snapshot_deletion_that_needs_force_is_aborted_instead_of_resumed_again(fail: Fail) -> None:
    run = fail("snapshot.rollback", "qm delsnapshot 100", Ending.POWER_CUT, "without disks")
    run.stage.advance_time(100.0)

    abort = run.operator.type(RESUME)

    assert abort == f"fab run.clean --run {RUN}"
    assert run.operator.type(abort) == "fab snapshot.delete 100 auto-daily-20261120-030000"


def test_an_interrupted_replication_fails_without_waiting_for_the_timeout(fail: Fail) -> None:
    run = fail("replication.run", "pvesr schedule-now 100-0", Ending.KILLED, "interrupted job")

    assert "replication job 100-0 was interrupted" in run.operator.last.steps[0].why
    assert run.operator.last.seconds < 120


@pytest.mark.slow
def test_run_show_advises_a_resume_instead_of_pointing_back_to_cluster_status(fail: Fail) -> None:
    run = fail("cluster.shutdown", "qm shutdown 110", Ending.ERROR, "unchanged")

    assert run.advice == "fab cluster.status"
    assert run.operator.type(f"fab run.show {RUN}") == f"fab run.resume {RUN}"


@pytest.mark.slow
def test_status_gives_one_fix_for_a_failed_run_and_its_lock_but_keeps_other_locks(fail: Fail) -> None:
    run = fail(*ROLLBACK, Ending.ERROR, "half rolled back")
    run.stage.world.set_lock(101, "backup")

    advice = run.operator.type("fab cluster.status")

    findings = {(finding.code, finding.subject): finding for finding in run.operator.last.findings}
    assert advice == f"fab run.resume {RUN}"
    assert [key for key in findings if key[0] == "GST-W-0004"] == [("GST-W-0004", "101")]
    assert "guest 100 is locked (rollback)" in findings["RUN-W-0001", RUN].evidence[-1]


@pytest.mark.slow
def test_resume_waits_for_its_running_task_and_then_removes_its_lock(fail: Fail) -> None:
    run = fail(*ROLLBACK, Ending.STILL_RUNS, "half rolled back")

    run.operator.type(run.advice)

    assert (run.operator.last.state, run.fault.commands_during_task) == (RunState.DONE, [])
    assert run.stage.leftover_files() == []


@pytest.mark.slow
@pytest.mark.parametrize(
    ("name", "call", "left"),
    [(*ROLLBACK, "half rolled back"), ("snapshot.rollback", "qm delsnapshot 100", "half deleted")],
)
@pytest.mark.parametrize("holder", ["another kind of lock", "another task"])
def test_resume_does_not_remove_a_guest_lock_that_the_run_does_not_own(
    fail: Fail, name: str, call: str, left: str, holder: str
) -> None:
    run = fail(name, call, Ending.POWER_CUT, left)
    run.stage.advance_time(100.0)
    if holder == "another task":
        run.stage.world.task("pve01", "qmrollback", 100)
    else:
        run.stage.world.set_lock(100, "backup")
    run.stage.commands_run.clear()

    run.operator.type(RESUME)

    assert run.operator.last.state is not RunState.DONE
    assert run.stage.commands_run == []
    assert "pve01: 100 is locked" in run.stage.leftover_files()
