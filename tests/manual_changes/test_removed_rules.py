"""The sweep notices if one of the engine's rules for manual changes or unreplicated data is removed."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest

from pvefleet.engine import manual_changes, reverts, unreplicated_data
from pvefleet.engine.identity_gates import ExpectedObjects
from pvefleet.engine.manual_changes import ManualChanges
from pvefleet.features.failover import takeover_steps
from pvefleet.model.verdict import MET
from tests.manual_changes import actions
from tests.manual_changes.command_lines import COMMAND_LINES, SNAPSHOT
from tests.manual_changes.open_prompt import play_open_prompt
from tests.manual_changes.returned_node import (
    HISTORIES,
    Case,
    ReturnedNodeSweep,
    frozen,
    make_healthy_stage,
    returned_cluster,
)
from tests.manual_changes.scenarios import SCENARIOS
from tests.manual_changes.sweep import ChangedCluster, Ending, Stop, Sweep

pytestmark = pytest.mark.slow


def passing_case(directory: Path, name: str, stop: Stop, action: actions.Action, ending: Ending) -> ChangedCluster:
    """Return the cluster of a case that the unchanged product passes."""
    sweep = Sweep(SCENARIOS[name], directory)
    assert stop in sweep.stops
    cluster = sweep.changed(sweep.stopped(stop), action)
    assert cluster is not None
    outcome = cluster.play(ending)
    assert outcome.faults == [], outcome.transcript
    return cluster


def test_the_sweep_fails_if_a_finished_step_acts_again(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    case = passing_case(tmp_path, "guest.failover", Stop("take", killed=True), actions.enable_jobs, Ending.RESUME)
    history = reverts.forward_history

    monkeypatch.setattr(reverts, "forward_history", lambda *run: replace(history(*run), ended=frozenset()))

    assert any("the finished step jobs/stop has acted again" in fault for fault in case.play(Ending.RESUME).faults)


def test_the_sweep_fails_if_objects_have_no_identity(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    case = passing_case(tmp_path, "guest.start", Stop("start/102", killed=True), actions.recreate_guests, Ending.RESUME)

    monkeypatch.setattr(ExpectedObjects, "why_replaced", lambda *_arguments, **_options: "")

    assert "the new guest 100 got the command qm start 100" in case.play(Ending.RESUME).faults


def test_the_sweep_fails_if_consent_never_expires(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    stop = Stop("ha/ignore/vm:100", killed=True)
    case = passing_case(tmp_path, "snapshot.rollback", stop, actions.use_guests_for_an_hour, Ending.RESUME)

    monkeypatch.setattr(ManualChanges, "why_changed", lambda *_arguments: "")

    assert any("the new data of guest 100 was discarded" in fault for fault in case.play(Ending.RESUME).faults)


def test_the_sweep_fails_if_a_revert_has_no_data_check(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    stop = Stop("jobs/hold", killed=True)
    case = passing_case(tmp_path, "guest.failover", stop, actions.start_guests_from_replicas, Ending.CLEAN)

    monkeypatch.setattr(takeover_steps, "reenabling_loses_no_data", lambda *_arguments, **_options: MET)

    assert "job 101-1 was enabled over unreplicated data on pve02" in case.play(Ending.CLEAN).faults


def remove_data_hazard(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(unreplicated_data, "overwrite_findings", lambda *_arguments: ())


@pytest.mark.parametrize(
    ("history", "line"),
    [
        ("HA guest without failback", "ha.set 100 --failback yes"),
        ("restored to another disk name", "replication.delete 100-0"),
    ],
)
def test_the_sweep_fails_if_a_change_is_not_checked_for_unreplicated_data(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, history: str, line: str
) -> None:
    saved, transcript = returned_cluster(tmp_path, HISTORIES[history])
    sweep = ReturnedNodeSweep(saved, line, transcript)
    assert line in COMMAND_LINES
    assert sweep.play(Case()).faults == []

    remove_data_hazard(monkeypatch)

    assert "the unreplicated data of guest 100 is gone" in sweep.play(Case()).faults


def test_the_sweep_fails_if_an_abort_is_not_checked_for_unreplicated_data(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    saved = frozen(make_healthy_stage(tmp_path / "cluster", ha=True))
    sweep = ReturnedNodeSweep(saved, f"snapshot.rollback 100 {SNAPSHOT}", fails_later=True)
    case = Case(Stop("ha/ignore/vm:100", killed=True), Ending.CLEAN)
    assert sweep.play(case).faults == []

    remove_data_hazard(monkeypatch)

    assert "the unreplicated data of guest 100 is gone" in sweep.play(case).faults


def test_the_sweep_fails_if_a_prompt_outlives_the_state_that_it_showed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    sweep = Sweep(SCENARIOS["snapshot.rollback --start, no HA"], tmp_path)
    assert play_open_prompt(sweep, actions.finish_the_job).faults == []

    monkeypatch.setattr(manual_changes, "why_outdated", lambda *_arguments: iter(()))

    faults = play_open_prompt(sweep, actions.finish_the_job).faults
    assert any("the new data of guest 100 was discarded" in fault for fault in faults)
