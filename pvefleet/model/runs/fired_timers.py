"""What the revert timers of a run have done after they fired, and which command closes the run from there."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace

from pvefleet.core.advice import Fix, NextStep, pvefleet_step
from pvefleet.core.task_call import TaskCall
from pvefleet.facts.runs.held_run import FiredTimer

_UNDO = pvefleet_step("undo the run, which closes it", TaskCall("run.undo"))
_RESUME = pvefleet_step("resume the run to complete it", TaskCall("run.resume"))
_ABORT = pvefleet_step("abort the run and revert its remaining temporary settings", TaskCall("run.clean --run"))


@dataclass(frozen=True, slots=True)
class _Outcome:
    """A *clause* on what a timer has done, and the step that closes the run, with its *condition*."""

    clause: str
    closing: NextStep
    condition: str


_RESTORING = "restoring"
_ROLLBACK = "the corosync.conf rollback timer has fired on {nodes}"
_OUTCOMES = {
    "superseded": _Outcome(
        f"{_ROLLBACK} and kept a newer configuration", _ABORT, "Because another change has replaced this one"
    ),
    _RESTORING: _Outcome(
        f"{_ROLLBACK} and has not finished restoring the previous configuration",
        _UNDO,
        "When the rollback has finished and all nodes are quorate",
    ),
    "restored": _Outcome(
        f"{_ROLLBACK} and restored the previous configuration", _UNDO, "Before you try the change again"
    ),
    "kept": _Outcome(f"{_ROLLBACK} and kept the new configuration", _RESUME, "Because the change works"),
    "unchanged": _Outcome(
        f"{_ROLLBACK} before the new configuration was written", _UNDO, "Before you try the change again"
    ),
    "unblocked": _Outcome(
        "the link test's timer has fired on {nodes} and unblocked the link", _ABORT, "Before you repeat the test"
    ),
    "pmxcfs-started": _Outcome(
        "the reset's guard timer has fired on {nodes} and started pve-cluster", _RESUME, "Because the reset has stopped"
    ),
}
"""The outcomes that the timers record. If the nodes disagree, the first one decides how to close the run."""


def describe_fired_timers(timers: Mapping[str, FiredTimer]) -> list[str]:
    """Return one clause for each outcome of the *timers*, which are given by node. The decisive outcome is first."""
    return [
        _OUTCOMES[outcome].clause.format(nodes=", ".join(nodes))
        if outcome in _OUTCOMES
        else f"a revert timer has fired on {', '.join(nodes)} ({outcome})"
        for outcome in dict.fromkeys((*_OUTCOMES, *(timer.outcome for timer in timers.values())))
        if (nodes := [node for node, timer in timers.items() if timer.outcome == outcome])
    ]


def closing_fix(run: str, timers: Mapping[str, FiredTimer]) -> Fix:
    """Return the step that closes *run* after its *timers* have fired, and then the abort as the last resort."""
    recorded = {timer.outcome for timer in timers.values()}
    outcome = next((outcome for name, outcome in _OUTCOMES.items() if name in recorded), None)
    steps = {outcome.closing: outcome.condition} if outcome else {}
    steps.setdefault(_ABORT, "If the run cannot be closed in another way")
    return tuple(replace(step, condition=when).map_call(lambda call: call.plus(run)) for step, when in steps.items())


def has_replaced_step(timers: Mapping[str, FiredTimer], step: str, nodes: Iterable[str]) -> bool:
    """Check that on all of its *nodes*, a timer has finished the work of the step with the ID *step*."""
    found = [timers.get(node) for node in nodes]
    return bool(found) and all(timer and timer.step == step and timer.outcome != _RESTORING for timer in found)
