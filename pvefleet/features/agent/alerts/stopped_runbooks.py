"""Find the runbook runs that have stopped. They hold no lease, so only their journals on the nodes show them."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from pvefleet.core.finding import Finding
from pvefleet.core.findings.runs import RUNBOOK_UNFINISHED
from pvefleet.core.formatting import span
from pvefleet.engine.journal import Entry, run_state
from pvefleet.engine.reports.runs import CLOSED, RunState

_OPERATOR_SECONDS = 3600.0
"""Time for a manual step or a question. A killed process looks the same as an operator who is still working."""


@dataclass(frozen=True, slots=True)
class RunbookCopy:
    """One node's copy of a runbook run's journal, last written *age* seconds ago.

    Attributes:
        last: the last entry.
        step_timeout: the longest timeout of the step of that entry and of the next step.
    """

    run: str
    name: str
    owner: str
    age: float
    last: Entry
    step_timeout: float


def stopped_runbook_findings(copies: Sequence[RunbookCopy], *, has_open_run: bool) -> Iterator[Finding]:
    """Yield a finding for each stopped run. With *has_open_run*, a silent runbook may be waiting for that run."""
    newest = {copy.run: copy for copy in sorted(copies, key=lambda copy: (copy.last.epoch, copy.last.number))}
    for copy in newest.values():
        state, description = run_state([copy.last]), f"runbook {copy.name}, started by {copy.owner},"
        if state is RunState.RUNNING:
            if not has_open_run and copy.age > copy.step_timeout + _OPERATOR_SECONDS:
                yield RUNBOOK_UNFINISHED.finding(copy.run, f"{description} has made no progress for {span(copy.age)}")
        elif state not in CLOSED:
            yield RUNBOOK_UNFINISHED.finding(copy.run, f"{description} is unfinished: {state.words}")
