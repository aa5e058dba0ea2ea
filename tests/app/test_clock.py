"""Somebody sets this machine's clock while it works: only times follow, never durations."""

from __future__ import annotations

import time
from pathlib import Path

import pytest

from pvefleet.app.change import ChangeOptions, run_change
from pvefleet.cluster.run import RunReport, RunState
from pvefleet.corosync.restart_corosync import RestartCorosync
from pvefleet.fleet.environment import Environment
from tests.support.stage import Stage, restarts
from tests.support.staged_fleet import fleet_on
from tests.support.world import World


@pytest.mark.slow
@pytest.mark.parametrize("jump", [3600.0, -3600.0])
def test_a_rolling_restart_goes_on(tmp_path: Path, jump: float) -> None:
    def effects(stage: Stage, name: str, argv: list[str]) -> None:
        # While it is waited for.
        stage.later(1.0, lambda: object.__setattr__(fleet.environment, "set_by", jump))
        restarts(stage, name, argv)

    fleet = fleet_on(Stage(tmp_path / "stage", World(3), effects), tmp_path / "state")

    report = run_change(fleet, RestartCorosync(), ChangeOptions(yes=True))

    assert isinstance(report, RunReport)
    assert report.state is RunState.DONE


@pytest.mark.clocked
def test_seconds_go_up_evenly_whatever_the_clock_says(monkeypatch: pytest.MonkeyPatch) -> None:
    here = Environment({}, interactive=False)
    began = here.monotonic()
    assert abs(began - here.clock()) < 60

    monkeypatch.setattr(time, "time", lambda: began + 3600.0)

    assert 0 <= here.monotonic() - began < 60
