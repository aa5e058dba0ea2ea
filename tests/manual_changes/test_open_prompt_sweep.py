"""Every procedure waits at its prompt while an operator acts manually. The late answer does no harm."""

from __future__ import annotations

from itertools import islice
from pathlib import Path

import pytest

from tests.manual_changes.actions import ACTIONS
from tests.manual_changes.open_prompt import play_open_prompt
from tests.manual_changes.scenarios import SCENARIOS
from tests.manual_changes.sweep import Sweep, expect_no_faults
from tests.support.sweep_sampling import SAMPLING

pytestmark = [pytest.mark.sweep, pytest.mark.timeout(3600)]


@pytest.mark.parametrize("noun", sorted({name.partition(".")[0] for name in SCENARIOS}))
def test_a_late_answer_does_no_harm_after_a_manual_change(tmp_path: Path, noun: str) -> None:
    """A normal run plays one seeded action in one seeded scenario."""
    random, limit = SAMPLING.random(), None if SAMPLING.complete else 1
    names = [name for name in SCENARIOS if name.startswith(f"{noun}.")]
    outcomes = {}

    for number, name in enumerate(random.sample(names, len(names))[:limit]):
        sweep = Sweep(SCENARIOS[name], tmp_path / str(number))
        cases = ((action, play_open_prompt(sweep, action)) for action in random.sample(ACTIONS, len(ACTIONS)))
        outcomes |= islice(((f"{name}, {action.__name__}", case) for action, case in cases if case), limit)

    expect_no_faults(outcomes)
