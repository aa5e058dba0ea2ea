"""One undisturbed run of each procedure. The sweeps interrupt the same runs."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest

from pvefleet.engine import runs
from pvefleet.engine.reports.runs import PASSED, RunState
from tests.gates.capture import RUN
from tests.gates.scenarios import SCENARIOS
from tests.released.changes import CHANGES


@pytest.mark.parametrize("name", sorted(CHANGES))
def test_an_undisturbed_run_acts_and_reaches_its_goal(tmp_path: Path, name: str) -> None:
    scenario = SCENARIOS[name]
    stage = scenario.make_stage(tmp_path)
    context = replace(stage.process("operator").run_context(), read_secret=lambda _name: scenario.secret.encode())

    report = runs.start(scenario.plan(stage), context, RUN)

    assert [(step.id, step.why) for step in report.steps if step.phase not in PASSED] == []
    assert report.state is RunState.DONE
    assert any(step.phase == "done" and not step.check_only for step in report.steps)
