"""Tests for run.resume, run.undo and run.clean with the ID of a run that closed itself after a failure."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from pvefleet.cli.change import ChangeOptions, run_change
from pvefleet.cli.fleet import Fleet
from pvefleet.cli.runs import clean_run, resume_run, undo_run
from pvefleet.core.errors import ExitCode, Refused
from pvefleet.engine.procedure import Confirmation
from pvefleet.engine.reports.runs import RunNoteReport, RunReport, RunState
from pvefleet.features.ha.manage_resources import SetGuests
from tests.released.changes import CHANGES
from tests.support.in_memory.stage import Stage
from tests.support.scenarios.ha_failed_start import guest_fails_to_start
from tests.support.scenarios.ha_manage_guests import make_ha_guests_stage
from tests.support.staged_fleet import fleet_for_stage

YES = ChangeOptions(yes=True)
SET_RESTARTS = SetGuests("102", options=(("max_restart", "3"),))


def make_failed_run(stage: Stage, procedure: Any, options: ChangeOptions = YES) -> tuple[Fleet, str]:
    """Run a procedure while native commands have no effect, and return the fleet and the ID of the closed run."""
    fleet = fleet_for_stage(stage, stage.root / "state")
    hook = stage.ignore()
    report = run_change(fleet, procedure, options)
    hook.remove()
    stage.commands_run.clear()
    assert isinstance(report, RunReport)
    assert report.state is RunState.PARTLY, report.steps
    return fleet, report.id


def test_resume_with_the_id_of_a_failed_run_plans_and_applies_the_change_again(tmp_path: Path) -> None:
    creation = CHANGES["replication.create"]
    stage = creation.stage(tmp_path)
    fleet, failed = make_failed_run(stage, creation.procedure)

    report = resume_run(fleet, failed, YES)

    assert isinstance(report, RunReport)
    assert (report.state, report.procedure, report.id != failed) == (RunState.DONE, "replication.create", True)
    assert any(line.startswith("pvesr create-local-job") for _, line in stage.commands_run)


@pytest.mark.slow
def test_resume_without_an_id_does_not_repeat_a_closed_run(tmp_path: Path) -> None:
    stage = make_ha_guests_stage(tmp_path)
    fleet, _ = make_failed_run(stage, SET_RESTARTS)

    report = resume_run(fleet, "", YES)

    assert isinstance(report, RunNoteReport)
    assert (report.what, stage.commands("^ha-manager")) == ("no run is open", [])


@pytest.mark.slow
def test_resume_of_a_failed_run_asks_for_the_confirmation_text_again(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(SetGuests, "confirmation", lambda _self, _premise: Confirmation("vm:102"))
    stage = make_ha_guests_stage(tmp_path)
    fleet, failed = make_failed_run(stage, SET_RESTARTS, ChangeOptions(confirm="vm:102"))

    with pytest.raises(Refused, match="cannot ask for the confirmation text"):
        resume_run(fleet, failed, YES)
    assert stage.commands("^ha-manager") == []

    assert resume_run(fleet, failed, ChangeOptions(confirm="vm:102")).exit_code is ExitCode.OK
    assert stage.commands("^ha-manager") == ["ha-manager set vm:102 --state started --max_restart=3"]


@pytest.mark.slow
def test_resume_does_not_report_success_while_the_failed_step_still_fails(tmp_path: Path) -> None:
    stage = guest_fails_to_start(tmp_path)
    fleet = fleet_for_stage(stage, stage.root / "state")
    stage.run("pve01", "ha-manager set vm:100 --state started")
    failed = run_change(fleet, SetGuests("100", options=(("max_restart", "1"),)), YES)
    assert isinstance(failed, RunReport)

    with pytest.raises(Refused, match=r"still fails: .*HA state: error"):
        resume_run(fleet, failed.id, YES)


@pytest.mark.slow
def test_resume_repeats_only_the_check_when_all_commands_had_succeeded(tmp_path: Path) -> None:
    stage = make_ha_guests_stage(tmp_path)
    fleet = fleet_for_stage(stage, stage.root / "state")
    guests = stage.world["pve03"].vms
    stage.call_later(10.0, lambda: guests.update({102: "stopped"}))
    failed = run_change(fleet, SetGuests("102", state="ignored"), YES)
    assert isinstance(failed, RunReport)
    assert [step.phase for step in failed.steps] == ["done", "stuck"]
    stage.commands_run.clear()

    with pytest.raises(Refused, match="still fails"):
        resume_run(fleet, failed.id, YES)
    guests[102] = "running"

    assert (resume_run(fleet, failed.id, YES).exit_code, stage.commands("^ha-manager")) == (ExitCode.OK, [])


@pytest.mark.slow
def test_undo_reverts_the_latest_failed_run(tmp_path: Path) -> None:
    stage = make_ha_guests_stage(tmp_path)
    fleet, failed = make_failed_run(stage, SET_RESTARTS)
    stage.world.set_ha_options("vm:102", max_restart="3")

    report = undo_run(fleet, failed, YES)

    assert isinstance(report, RunReport)
    assert report.state is RunState.UNDONE, report.steps
    assert "max_restart" not in stage.world.ha.resources


@pytest.mark.slow
def test_undo_refuses_a_failed_run_after_a_later_change(tmp_path: Path) -> None:
    stage = make_ha_guests_stage(tmp_path)
    fleet, failed = make_failed_run(stage, SET_RESTARTS)
    later = run_change(fleet, SetGuests("102", options=(("max_restart", "5"),)), YES)
    assert isinstance(later, RunReport)

    with pytest.raises(Refused, match=f"run {later.id} has changed the cluster since"):
        undo_run(fleet, failed, YES)


@pytest.mark.slow
def test_clean_of_a_failed_run_that_closed_itself_succeeds(tmp_path: Path) -> None:
    fleet, failed = make_failed_run(make_ha_guests_stage(tmp_path), SET_RESTARTS)

    assert clean_run(fleet, failed, YES).exit_code is ExitCode.OK
