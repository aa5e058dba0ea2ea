"""Correct the report of a run for the revert timers that have fired, which its journal does not show."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace

from pvefleet.core.advice import Ending, run_next
from pvefleet.engine.lanes import Lane, actions_of
from pvefleet.engine.reports.runs import CLOSED, RunReport
from pvefleet.engine.run_endings import with_endings
from pvefleet.facts.runs.held_run import FiredTimer
from pvefleet.model.runs.fired_timers import closing_fix, describe_fired_timers, has_replaced_step

_CLOSING_TASKS = frozenset({"run.resume", "run.undo", "run.clean"})


def without_fired_timers(
    left: Sequence[str], lanes: Sequence[Lane], timers: Mapping[str, FiredTimer]
) -> tuple[str, ...]:
    """Return the titles of unreverted settings in *left*, except those that the *timers* have removed."""
    steps = actions_of(lanes)
    replaced = {step.id for step in steps if has_replaced_step(timers, step.id, (command.node for command in step.act))}
    removed = {step.title for step in steps if step.restored_by in replaced}
    return tuple(title for title in left if title not in removed)


def with_fired_timers(report: RunReport, lanes: Sequence[Lane], timers: Mapping[str, FiredTimer]) -> RunReport:
    """Return *report* with a note on the *timers*, which are given by node, and the advice that closes the run now."""
    if not timers:
        return report
    notes, left = (*report.notes, *describe_fired_timers(timers)), without_fired_timers(report.left, lanes, timers)
    if report.state in CLOSED:
        return replace(report, notes=notes, left=left)
    fix = closing_fix(report.id, timers)
    other = (step for step in report.advice if step.task not in _CLOSING_TASKS)
    report = replace(report, notes=notes, left=left, advice=(*other, *fix))
    return with_endings(report, {Ending.FIRED_TIMER: run_next(fix[0].command)})
