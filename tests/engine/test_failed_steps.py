"""The commands of each step of each procedure fail in turn. Once the cause is gone, the advice reaches the goal."""

from __future__ import annotations

import io
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

import pytest

from pvefleet.engine import journal_copies, planning, runs
from pvefleet.engine.journal import last_epoch
from pvefleet.engine.reports.runs import CLOSED, PASSED, RunReport, RunState
from pvefleet.engine.run_context import RunContext
from tests.gates.capture import RUN, Scenario
from tests.gates.scenarios import INCOMPLETE_SCENARIOS, SCENARIOS
from tests.support.failed_runs import with_failing_commands
from tests.support.in_memory.stage import Stage
from tests.support.plans import facts_for
from tests.support.report_output import present
from tests.support.sweep_sampling import sample_kill_points

pytestmark = [pytest.mark.sweep, pytest.mark.timeout(900)]

SECOND_RUN = "20261121-040000-0002"


def context(stage: Stage, scenario: Scenario, name: str) -> RunContext:
    return replace(stage.process(name).run_context(), read_secret=lambda _name: scenario.secret.encode())


def take_over(stage: Stage, scenario: Scenario, action: Callable[..., RunReport]) -> RunReport:
    """Resume or abort the open run from another workstation."""
    site = context(stage, scenario, action.__name__)
    known = journal_copies.read_runs(site)
    (run,) = known.runs
    holders = [site.nodes[name] for name in run.header.nodes if name not in dict(known.unread)]
    procedure = run.options_as(type(scenario.procedure))
    return action(run, procedure, site, last_epoch(run.entries) + 1, holders)


def follow_advice(stage: Stage, scenario: Scenario, report: RunReport) -> list[str]:
    """Resume an open run, or repeat the command of a closed run. Return the failures that remain."""
    if report.state not in CLOSED:
        assert any(f"run.resume {RUN}" in line for line in report.next)
        report = take_over(stage, scenario, runs.resume)
        if not any(f"run.clean, then {report.procedure} again" in step.why for step in report.steps):
            return failures(report)
        assert take_over(stage, scenario, runs.clean).state is RunState.CLEANED
    site = context(stage, scenario, "again")
    current = planning.plan(scenario.procedure, facts_for(scenario.procedure, site), ()).report
    # HA can have completed the change by itself.
    return failures(runs.start(scenario.plan(stage), site, SECOND_RUN)) if current.steps or current.refusals else []


def failures(report: RunReport) -> list[str]:
    if report.state is RunState.DONE:
        return []
    return [report.state, *(f"{step.id}: {step.why}" for step in report.steps if step.phase not in PASSED)]


@pytest.mark.parametrize("name", sorted(SCENARIOS.keys() - INCOMPLETE_SCENARIOS))
def test_a_run_reaches_its_goal_after_any_step_has_failed(tmp_path: Path, name: str) -> None:
    scenario = SCENARIOS[name]
    stage = scenario.make_stage(tmp_path / "undisturbed")
    undisturbed = runs.start(scenario.plan(stage), context(stage, scenario, "first"), RUN)
    assert failures(undisturbed) == []
    acted = [step.id for step in undisturbed.steps if step.phase == "done" and not step.check_only]
    assert acted

    for index in sample_kill_points(len(acted), 1):
        stage = scenario.make_stage(tmp_path / str(index))
        plan = with_failing_commands(scenario.plan(stage), acted[index])
        failed = runs.start(plan, context(stage, scenario, "first"), RUN)

        assert failed.state is not RunState.DONE, f"the failure of {acted[index]} was not noticed"
        present(failed, out=(out := io.StringIO()))
        lines = out.getvalue().splitlines()
        assert [line for line in lines if line.startswith("next: ")] == [lines[-1]]
        assert follow_advice(stage, scenario, failed) == [], acted[index]
