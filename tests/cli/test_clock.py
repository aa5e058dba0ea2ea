"""Tests that a jump of the workstation's wall clock affects timestamps but never durations."""

from __future__ import annotations

import time
from pathlib import Path

import pytest

from pvefleet.cli.change import ChangeOptions, run_change
from pvefleet.engine.reports.runs import RunReport, RunState
from pvefleet.features.corosync.restart_corosync import RestartCorosync
from pvefleet.transport.environment import Environment
from tests.support.in_memory.call import Call
from tests.support.in_memory.stage import Stage
from tests.support.staged_fleet import fleet_for_stage


@pytest.mark.slow
@pytest.mark.parametrize("jump", [3600.0, -3600.0])
def test_rolling_corosync_restart_completes_although_the_wall_clock_jumps(tmp_path: Path, jump: float) -> None:
    def jump_while_the_run_waits(_call: Call) -> None:
        stage.call_later(1.0, lambda: object.__setattr__(fleet.environment, "set_by", jump))

    stage = Stage(tmp_path / "stage")
    stage.after("^systemctl restart", jump_while_the_run_waits)
    fleet = fleet_for_stage(stage, tmp_path / "state")

    report = run_change(fleet, RestartCorosync(), ChangeOptions(yes=True))

    assert isinstance(report, RunReport)
    assert report.state is RunState.DONE


@pytest.mark.clocked
def test_monotonic_time_is_not_affected_by_a_wall_clock_jump(monkeypatch: pytest.MonkeyPatch) -> None:
    environment = Environment({}, interactive=False)
    start = environment.monotonic()
    assert abs(start - environment.clock()) < 60

    monkeypatch.setattr(time, "time", lambda: start + 3600.0)

    assert 0 <= environment.monotonic() - start < 60
