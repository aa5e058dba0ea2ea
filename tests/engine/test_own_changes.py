"""A run's own work never looks like a manual change, so ``--yes`` can resume or undo it wherever it was killed."""

from __future__ import annotations

from collections import Counter
from dataclasses import replace
from pathlib import Path

import pytest

from pvefleet.engine import runs
from pvefleet.engine.journal import read_entries, read_header
from pvefleet.engine.planning import plan_reads
from pvefleet.engine.reports.runs import RunState
from pvefleet.engine.review import poll_for_review
from tests.gates.capture import RUN, Scenario
from tests.gates.scenarios import SCENARIOS
from tests.support.in_memory.stage import Stage
from tests.support.scenarios.snapshots_rollback_guest import make_rollback, world_with_three_snapshots

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]

POLLS_PER_STEP = 4
ALL_SCENARIOS = SCENARIOS | {
    "snapshot.rollback, replicated": Scenario(
        make_rollback("two"),
        lambda path: Stage(path, world_with_three_snapshots(replicated=True, ha=True)),
    )
}
# The nodes carry out an emergency shutdown, and a procedure from the journal cannot be planned again.
NAMES = sorted(ALL_SCENARIOS.keys() - {"cluster.shutdown --emergency", "node.restore, resumed without the backup"})


@pytest.mark.parametrize("name", NAMES)
def test_an_undisturbed_run_shows_no_manual_change_before_any_poll(tmp_path: Path, name: str) -> None:
    scenario = ALL_SCENARIOS[name]
    stage = scenario.make_stage(tmp_path)
    plan, process = scenario.plan(stage), stage.process("one")
    context = replace(process.run_context(), read_secret=lambda _name: scenario.secret.encode())
    directory, found = process.runs_directory / RUN, {}
    reviews = Counter[str]()

    def review_and_observe(reads):
        text = (directory / "journal").read_text() if (directory / "journal").exists() else ""
        reviews[text] += 1
        # A step passes through several states, but most polls of a long wait are alike.
        if text and reviews[text] <= POLLS_PER_STEP:
            run = read_header((directory / "header").read_text()), read_entries(text), plan.lanes
            for goal in (RunState.DONE, RunState.UNDONE):
                review = poll_for_review(context.observe, plan_reads(plan.procedure), run, goal)
                found.update({(goal, step.id): why for step, why in (*review.lapsed, *review.blocked)})
                found.update({(goal, target.key): why for target, why in review.changed.items()})
        return context.observe(reads)

    runs.start(plan, replace(context, observe=review_and_observe), RUN)

    assert any(reviews)
    assert found == {}
