"""A runbook is paused or killed at each step, a second person acts, and the operator runs only the last lines."""

from __future__ import annotations

from itertools import product
from pathlib import Path

import pytest

from tests.manual_changes.runbook_scenarios import RUNBOOK_SCENARIOS
from tests.manual_changes.runbook_sweep import SECOND_PERSONS, RunbookCase
from tests.support.sweep_sampling import SAMPLING

pytestmark = [pytest.mark.sweep, pytest.mark.timeout(3600)]


@pytest.mark.parametrize("name", RUNBOOK_SCENARIOS)
def test_a_stopped_runbook_does_no_harm_and_ends_after_a_second_person_has_acted(name: str, tmp_path: Path) -> None:
    scenario = RUNBOOK_SCENARIOS[name]
    undisturbed = RunbookCase(scenario, tmp_path / "undisturbed")
    assert undisturbed.play() == [], undisturbed.player
    cases = list(product(undisturbed.stops, SECOND_PERSONS))

    failures = []
    for number, (stop, action) in enumerate(cases if SAMPLING.complete else SAMPLING.random().sample(cases, 2)):
        case = RunbookCase(scenario, tmp_path / str(number), stop)
        if faults := case.play(action):
            failures.append(f"{stop.label}, {action.__name__}: {'; '.join(faults)}\n{case.player}")

    assert not failures, "\n\n".join(failures)
