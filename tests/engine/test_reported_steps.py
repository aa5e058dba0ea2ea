"""Tests that a run report omits a cleanup step that had nothing to clean up."""

from __future__ import annotations

from pvefleet.engine.journal import Entry
from pvefleet.engine.lanes import Lane
from pvefleet.engine.run_report import reported_steps
from pvefleet.engine.state_machine import Phase
from pvefleet.engine.steps import VerificationStep
from pvefleet.model.verdict import MET

CLEAR = VerificationStep(
    id="clear", title="clear what is left", done=(lambda _: MET,), timeout=1.0, hidden_if_done=True
)
JOIN = VerificationStep(id="join", title="join", done=(lambda _: MET,), timeout=1.0)


def reported_ids(phase: str) -> list[str]:
    entries = [Entry(1, number, "now", step, phase) for number, step in enumerate(("clear", "join"))]
    return [step.id for step in reported_steps([Lane((CLEAR, JOIN))], entries)]


def test_a_cleanup_step_is_reported_only_if_it_had_something_to_clean_up() -> None:
    assert reported_ids(Phase.ALREADY) == ["join"]
    assert reported_ids(Phase.DONE) == ["clear", "join"]
    assert [step.id for step in reported_steps([Lane((CLEAR, JOIN))], ())] == ["join"]
