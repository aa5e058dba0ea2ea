"""An obstacle that only the operator can remove appears after the plan of a migration."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest

from pvefleet.engine import runs
from tests.gates import faults
from tests.gates.scenarios import SCENARIOS
from tests.support.pending_imports import add_import

pytestmark = pytest.mark.slow


@pytest.mark.parametrize(
    ("inject", "cause", "advised"),
    [
        (lambda stage: add_import(stage.world["pve02"], 101), "is pending on pve02", "kill"),
        (lambda stage: faults.disk_is_written(stage, "pve02", 101), "exists only on pve02", "run.resume"),
    ],
    ids=["stale import", "unreplicated data"],
)
def test_a_migration_does_not_wait_for_an_obstacle_on_its_target(
    tmp_path: Path, inject, cause: str, advised: str
) -> None:
    scenario = SCENARIOS["guest.failback"]
    stage = scenario.make_stage(tmp_path)

    def inject_after_replication(event) -> None:
        if (event.step, event.phase) == ("run/101-0", "done"):
            inject(stage)

    context = replace(stage.process("operator").run_context(), on_event=inject_after_replication)
    began = stage.now

    report = runs.start(scenario.plan(stage), context, "20261121-035000-0001")

    assert stage.now - began < 120
    assert cause in next(step.why for step in report.steps if step.id == "move/101")
    assert advised in [step.command for step in report.advice][-1]
