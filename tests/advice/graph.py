"""The last lines of one cluster state as a graph: each screen has an edge to the screen that its last line opens.

The state does not change on the way. A path therefore ends at the first line that needs the operator: a change, a
native command, a manual action, a condition, a wait, or a recording for a bug report.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any

from pvefleet.cli.views.headline import headline
from pvefleet.core.advice import Fix, NextStepKind
from pvefleet.core.errors import PvefleetError
from pvefleet.core.finding import Finding, Severity
from tests.support.in_memory.world import World
from tests.support.pasting import Depth, depth_of, refusals_for_command, run_pasted_command

VERDICTS = frozenset({"cluster.status", "cluster.check", "cluster.nodes", "guest.list"})
"""The reports that are worth opening only for a further finding. The others have a log or a table of their own."""


def faults_after_report(world: World, command: str) -> Iterator[str]:
    """Yield what is wrong with the path that starts at the report *command*."""
    report = run_pasted_command(world, command)
    yield from faults_on_path(world, _last_steps(report), report.findings, (command,))


def faults_on_path(world: World, steps: Fix, shown: Sequence[Finding], path: tuple[str, ...] = ()) -> Iterator[str]:
    """Yield what is wrong with the last line *steps* of a screen with the findings *shown*, and with those after it."""
    actions = [step for step in steps if step.kind is not NextStepKind.REMARK]
    if len(actions) != 1 or actions[0].kind is not NextStepKind.PVEFLEET or actions[0].condition:
        return
    command, origin = actions[0].command, " -> ".join((*path, actions[0].command))
    if {"--watch", "--record"}.intersection(actions[0].arguments):
        return
    if command in path:
        yield f"{origin}: returns to a visited screen"
    elif depth_of(command) is not Depth.READ:
        yield from (f"{origin}: is refused: {reason}" for reason in refusals_for_command(world, command))
    else:
        try:
            report = run_pasted_command(world, command)
        except PvefleetError as error:
            yield f"{origin}: fails: {error.message}"
            return
        findings = getattr(report, "findings", ())
        if actions[0].task in VERDICTS and _problems(findings) <= _problems(shown):
            yield f"{origin}: adds nothing"
        elif findings and hasattr(report, "last_steps"):
            yield from faults_on_path(world, _last_steps(report), (*shown, *findings), (*path, command))


def _last_steps(report: Any) -> Fix:
    return headline(report).next if _problems(report.findings) else ()


def _problems(findings: Sequence[Finding]) -> set[tuple[object, ...]]:
    return {(found.code, found.subject, found.evidence) for found in findings if found.severity is not Severity.INFO}
