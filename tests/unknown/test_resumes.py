"""A source that times out never hides a manual change, so ``run.resume --yes`` does not discard the new data."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import pytest

from pvefleet.cli.run_review import plan_of_review
from pvefleet.core.errors import Refused
from pvefleet.engine import journal_copies, runs
from pvefleet.engine.reports.runs import PlanReport, RunState
from pvefleet.features.snapshots.rollback import RollbackGuest
from tests.support.in_memory.stage import Stage
from tests.support.scenarios.late_resume import DAY, add_disk, rollback_killed_before_it_began, take_snapshot
from tests.support.timeouts import Timeouts


def replace_guest(stage: Stage) -> None:
    conf = stage.world.config(100)
    conf.options["smbios1"] = "uuid=22222222-2222-2222-2222-222222222222"
    stage.world.save(100, conf)


MANUAL_CHANGES: dict[str, Callable[[Stage], None]] = {
    "a day of work": lambda stage: stage.advance_time(DAY),
    "a restart": lambda stage: stage.world.finished_task("pve01", "qmstart", 100, at=stage.now + 2),
    "a new disk": add_disk,
    "a new snapshot": lambda stage: take_snapshot(stage, 100, "four"),
    "another guest": replace_guest,
}


@pytest.mark.sweep
@pytest.mark.parametrize("change", MANUAL_CHANGES)
def test_a_timeout_does_not_let_yes_resume_a_rollback_after(tmp_path: Path, monkeypatch, change: str) -> None:
    stage, _ = rollback_killed_before_it_began(tmp_path, monkeypatch)
    MANUAL_CHANGES[change](stage)
    context = stage.process("two").run_context()
    (run,) = journal_copies.read_runs(context).runs
    procedure = run.options_as(RollbackGuest)
    timeouts = Timeouts().install(monkeypatch)

    def yes_is_enough() -> bool:
        try:
            plan: PlanReport = plan_of_review(run, procedure, runs.review(run, procedure, context, RunState.DONE))
        except Refused:
            return False
        return not (plan.refusals or plan.confirmation)

    assert not yes_is_enough()
    assert [str(timeout) for timeout in timeouts.each() if yes_is_enough()] == []
