"""A step waits until a lock that a dead node has left in /etc/pve/priv/lock expires."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from pvefleet.engine import planning, runs
from pvefleet.engine.reports.runs import RunReport, RunState
from pvefleet.features.corosync.set_totem import SetTotem
from pvefleet.features.ha.manage_resources import RemoveGuests, SetGuests
from tests.released.changes import CHANGES
from tests.support.conf_stage import make_conf_stage
from tests.support.in_memory.stage import Stage
from tests.support.plans import facts_for
from tests.support.scenarios.ha_manage_guests import make_ha_guests_stage

SET_RESTARTS = SetGuests("102", options=(("max_restart", "3"),))


def run(stage: Stage, procedure: Any) -> tuple[RunReport, list[str]]:
    """Run a procedure, and return its report and its messages about locks."""
    process = stage.process("one")
    site = process.run_context()
    report = runs.start(planning.plan(procedure, facts_for(procedure, site), ()), site, "20261121-032104-0001")
    return report, [event.why for event in process.events if event.event == "waiting" and "priv/lock" in event.why]


@pytest.mark.slow
@pytest.mark.parametrize("procedure", [SET_RESTARTS, RemoveGuests("102")], ids=["direct", "inside a script"])
def test_ha_manager_runs_after_the_stale_lock_has_expired(tmp_path: Path, procedure: Any) -> None:
    stage = make_ha_guests_stage(tmp_path)
    stage.leave_stale_lock("domain-ha")

    report, messages = run(stage, procedure)

    assert report.state is RunState.DONE, report.steps
    assert "/etc/pve/priv/lock/domain-ha" in messages[0]


def test_pvesr_runs_after_the_stale_lock_has_expired(tmp_path: Path) -> None:
    change = CHANGES["replication.disable"]
    stage = change.stage(tmp_path)
    stage.leave_stale_lock("file-replication_cfg")

    report, messages = run(stage, change.procedure)

    assert report.state is RunState.DONE, report.steps
    assert "/etc/pve/priv/lock/file-replication_cfg" in messages[0]


@pytest.mark.slow
def test_corosync_conf_is_edited_after_the_stale_lock_has_expired(tmp_path: Path) -> None:
    stage = make_conf_stage(tmp_path)
    stage.leave_stale_lock("file-corosync_conf")

    report, messages = run(stage, SetTotem(("token=5000",)))

    assert report.state is RunState.DONE, report.steps
    assert "/etc/pve/priv/lock/file-corosync_conf" in messages[0]


def test_a_stale_cfs_lock_of_another_subsystem_does_not_delay_a_step(tmp_path: Path) -> None:
    stage = make_ha_guests_stage(tmp_path)
    stage.leave_stale_lock("file-replication_cfg")

    report, messages = run(stage, SET_RESTARTS)

    assert (report.state, messages) == (RunState.DONE, [])
    assert (stage.root / "locks/file-replication_cfg").exists()


def test_a_gate_is_checked_again_after_waiting_for_a_cfs_lock(tmp_path: Path) -> None:
    stage = make_ha_guests_stage(tmp_path)
    manager = stage.world.ha.manager
    stage.leave_stale_lock("domain-ha")
    stage.call_later(60.0, lambda: manager.update(disarm={"mode": "freeze", "state": "disarmed"}))

    report, _ = run(stage, SET_RESTARTS)

    assert (report.state, report.steps[0].why, stage.commands("^ha-manager")) == (
        RunState.REFUSED,
        "HA is disarmed",
        [],
    )


def test_lock_that_never_expires_fails_the_step_with_the_native_error(tmp_path: Path) -> None:
    stage = make_ha_guests_stage(tmp_path)
    stage.leave_stale_lock("domain-ha", expires_after=100_000.0)

    report, _ = run(stage, SET_RESTARTS)

    assert report.state is RunState.PARTLY
    assert "got lock request timeout" in report.steps[0].why


@pytest.mark.parametrize(("timeouts", "state"), [(1, RunState.DONE), (5, RunState.PARTLY)])
def test_pvesr_gets_a_second_attempt_after_a_lock_timeout(tmp_path: Path, timeouts: int, state: RunState) -> None:
    change = CHANGES["replication.enable"]
    stage = change.stage(tmp_path)
    # The lock is free during the check, and taken just afterwards.
    stage.fail("^pvesr", "cfs-lock 'file-replication_cfg' error: got lock request timeout", code=17, times=timeouts)

    report, _ = run(stage, change.procedure)

    assert (report.state, len(stage.commands("^pvesr"))) == (state, 2)
