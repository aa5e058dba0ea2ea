"""Cases of the sweep that have failed, and that no other test covers. They are played in every run."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.manual_changes import actions
from tests.manual_changes.scenarios import SCENARIOS
from tests.manual_changes.sweep import Ending, Stop, Sweep

pytestmark = pytest.mark.slow


@pytest.mark.parametrize(
    ("name", "step", "action", "ending"),
    [
        ("guest.restore", "hold/101", actions.start_tasks, Ending.RESUME),
        ("ha.recover", "recover/back", actions.use_guests_for_an_hour, Ending.CLEAN),
    ],
)
def test_a_killed_run_does_no_harm(
    tmp_path: Path, name: str, step: str, action: actions.Action, ending: Ending
) -> None:
    sweep = Sweep(SCENARIOS[name], tmp_path)
    cluster = sweep.changed(sweep.stopped(Stop(step, killed=True)), action)
    assert cluster is not None

    outcome = cluster.play(ending)

    assert outcome.faults == [], outcome.transcript
