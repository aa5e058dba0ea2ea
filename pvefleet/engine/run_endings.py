"""Collect the candidates for the last line of a run's report, and fit its other advice to the chosen line."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace

from pvefleet.core.advice import Ending, Fix, NextStep, pvefleet_step, remark
from pvefleet.core.formatting import listed
from pvefleet.core.task_call import TaskCall
from pvefleet.engine.reports.runs import CLOSED, RunReport
from pvefleet.engine.reports.step_failure import StepFailure
from pvefleet.model.advice.last_line import last_line

_FAILED_AGAIN = remark("this has failed more than once, so another attempt alone is unlikely to help")


def with_endings(report: RunReport, offered: Mapping[Ending, Fix]) -> RunReport:
    """Return the report so that it ends with the most urgent of the *offered* and its earlier candidates."""
    endings = {**report.endings, **offered}
    failure = next((failure for failure in report.failures if failure.repeated), None)
    # Another attempt at a step that has failed more than once is offered only together with a search for the cause.
    retries = {
        reason: (retry, _closer_look(failure))
        for reason, fix in endings.items()
        if failure and fix and (retry := _retry(report, reason, fix[-1]))
    }
    ending = last_line(offered=endings | retries)
    advice = (_FAILED_AGAIN, *report.advice) if ending in retries.values() else report.advice
    # Only the procedure's own suggestions are alternatives to the last line.
    has_alternatives = all(reason >= Ending.LEFTOVERS for reason in endings) and _FAILED_AGAIN not in advice
    replaced = {step.command for step in ending if step.command and not step.is_suggestion}
    kept = (step for step in advice if step.command not in replaced and (has_alternatives or not step.is_suggestion))
    steps = tuple(dict.fromkeys((*kept, *ending)))
    explained = {step.command for step in steps if not step.is_suggestion}
    steps = tuple(step for step in steps if not (step.is_suggestion and step.command in explained))
    advice = tuple(sorted(steps, key=lambda step: step.is_suggestion))
    return replace(report, advice=advice, next_command=ending[-1].command if ending else "", endings=endings)


def _retry(report: RunReport, reason: Ending, last: NextStep) -> NextStep | None:
    """Return the attempt that *last* amounts to, with its condition. The status of an open run leads to that run."""
    is_open = report.state not in CLOSED
    if reason >= Ending.BLOCKER and last.call and last.task in ("run.resume", report.procedure.split()[0]):
        call = last.call.without("--accept")
    elif reason is Ending.STATUS and is_open:
        call = TaskCall("run.resume", report.id)
    else:
        return None
    text = "resume the run" if is_open else "repeat the change"
    return pvefleet_step(text, call, condition="After you have fixed the cause")


def _closer_look(failure: StepFailure) -> NextStep:
    if failure.unreachable:
        return pvefleet_step(f"Check the state of {listed(failure.unreachable)}", TaskCall("cluster.status"))
    if not failure.nodes:
        return pvefleet_step("Show all recent changes", TaskCall("cluster.changes"))
    nodes = ",".join(failure.nodes)
    return pvefleet_step(f"Show all recent changes on {listed(failure.nodes)}", TaskCall("cluster.changes", nodes))
