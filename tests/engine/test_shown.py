"""How a run is counted and told: what was there to mend, and had nothing to, is no step of it."""

from __future__ import annotations

from pvefleet.engine.journal import Entry
from pvefleet.engine.procedure import Lane, Step
from pvefleet.engine.run_report import reported_steps
from pvefleet.engine.state_machine import Phase

CLEAR = Step(id="clear", title="clear what is left", gate=(), act=(), done=(), timeout=1.0, is_cleanup=True)
JOIN = Step(id="join", title="join", gate=(), act=(), done=(), timeout=1.0)


def told(phase: str) -> list[str]:
    entries = [Entry(1, number, "now", step, phase) for number, step in enumerate(("clear", "join"))]
    return [step.id for step in reported_steps([Lane((CLEAR, JOIN))], entries)]


def test_a_step_that_mends_counts_only_where_there_was_something_to_mend() -> None:
    assert told(Phase.ALREADY) == ["join"]
    assert told(Phase.DONE) == ["clear", "join"]
    assert [step.id for step in reported_steps([Lane((CLEAR, JOIN))], ())] == ["join"]
