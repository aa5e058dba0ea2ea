"""The last line of ``run.show`` for an open run. The status leads to that report, so the report must lead further."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import Any

from pvefleet.cli.run_review import COMMANDS
from pvefleet.core.advice import Ending, pvefleet_step, suggest
from pvefleet.core.formatting import listed
from pvefleet.core.task_call import TaskCall
from pvefleet.engine import runs
from pvefleet.engine.journal import step_history
from pvefleet.engine.journal_copies import KnownRun
from pvefleet.engine.lost_nodes import NodeWatch
from pvefleet.engine.procedure import Procedure
from pvefleet.engine.reports.runs import RunReport, RunState
from pvefleet.engine.run_context import RunContext
from pvefleet.engine.run_endings import with_endings
from pvefleet.facts.base import QUORUM
from pvefleet.model.runs.open_run import down_nodes


def with_way_on(
    report: RunReport, run: KnownRun, procedure: Procedure[Any], context: RunContext, unreachable: Sequence[str]
) -> RunReport:
    """Return the report of a stopped run so that it ends with the abort if a node is down, or else with a new attempt.

    After a repeated failure, the report keeps its own advice, unless the nodes that were missing then are back.
    """
    if lost := _lost_nodes(run, procedure, context, unreachable):
        text = f"the run cannot finish without {listed(lost)}, and blocks other changes; abort it"
        return with_endings(report, {Ending.LOST_NODE: (pvefleet_step(text, TaskCall("run.clean --run", report.id)),)})
    repeated = [failure for failure in report.failures if failure.repeated]
    if not all(failure.unreachable and set(failure.unreachable).isdisjoint(unreachable) for failure in repeated):
        return report
    if report.state is RunState.STOPPED and report.next_command != TaskCall("cluster.status"):
        return report
    goal = next((entry.goal for entry in reversed(run.entries) if entry.goal), RunState.DONE)
    advice = tuple(step for step in report.advice if step.task != "cluster.status")
    attempt = suggest(TaskCall(COMMANDS[goal], report.id))
    return with_endings(replace(report, advice=advice), {Ending.NEW_ATTEMPT: (attempt,)})


def _lost_nodes(run: KnownRun, procedure: Procedure[Any], context: RunContext, unreachable: Sequence[str]) -> list[str]:
    """Return those of the *unreachable* nodes that are down, and that the run has not switched off."""
    if not unreachable:
        return []
    lanes, switched_off = runs.lanes_of(run.header, procedure), procedure.special_hosts.switched_off
    watch = NodeWatch.for_attempt(run.header.nodes, lanes, step_history(run.entries), switched_off=switched_off)
    needed = set(watch.nodes) - watch.taken_down.intersection(switched_off)
    return down_nodes(context.observe(frozenset({QUORUM})), needed) if needed.intersection(unreachable) else []
