"""Execute a runbook step by step: decide what to skip, ask, run and journal. All I/O goes through an injected object.

A run can be killed at any point and resumed from its journal. Finished steps stay finished, commands that succeeded
are not repeated, and a step that has started is not skipped because of its own changes.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Protocol

from pvefleet.cluster.runs.report import PASSED, SKIPPED, RunState
from pvefleet.core.confirmation import same_confirmation
from pvefleet.engine.journal import Entry, awaiting
from pvefleet.engine.state_machine import Phase
from pvefleet.runbooks.filled import Condition, FilledStep

_BEFORE_TIMEOUT = 15.0
"""Seconds to wait for a step's ``before`` conditions, because the previous step may still be taking effect."""
_STATES = {Phase.REFUSED: RunState.STOPPED, Phase.STUCK: RunState.STUCK, Phase.PAUSED: RunState.PAUSED}


@dataclass(frozen=True, slots=True)
class StepOutcome:
    """The result of a step or of one of its commands: a journal phase and the reason for it."""

    phase: str
    reason: str = ""


@dataclass(frozen=True, slots=True)
class UnmetCondition:
    """A condition, described by *description*, that is not met.

    If it could not be tested, *test_error* gives the reason.
    """

    description: str
    test_error: str = ""

    @property
    def reason(self) -> str:
        """The reason to show to the operator."""
        if self.test_error:
            return f"could not check whether {self.description}: {self.test_error}"
        return f"condition not met: {self.description}"


class RunbookIO(Protocol):
    """The interface to the cluster, the operator and the run journal."""

    @property
    def operator(self) -> str:
        """The operator's identity, as recorded in the journal."""

    @property
    def pause_requested(self) -> bool:
        """Whether a pause of the run has been requested."""

    def record(self, step: FilledStep, phase: str, why: str = "") -> None:
        """Record a phase of *step* in the journal."""

    def show_step(self, step: FilledStep) -> None:
        """Show the operator the step that is about to run."""

    def wait_for_conditions(
        self, step: FilledStep, conditions: Sequence[Condition], seconds: float
    ) -> UnmetCondition | None:
        """Wait up to *seconds* for the conditions. Return None once all are met, or else the first unmet condition."""

    def ask_decision(self, question: str) -> bool | None:
        """Ask the operator a yes/no question. Return None if there is no answer."""

    def ask_step_done(self, step: FilledStep) -> bool:
        """Return whether the operator confirms that the manual step is done."""

    def ask_approval(self, step: FilledStep) -> bool:
        """Return whether the operator approves the native commands of *step*."""

    def run_command(self, step: FilledStep, number: int, confirm: str) -> StepOutcome:
        """Run the pvefleet command at index *number*, or the native command if the step has no pvefleet commands.

        *confirm* is passed to a command that asks for a typed confirmation.
        """


@dataclass
class RunbookExecutor:
    """One attempt at a run. *confirm* is the operator's ``--confirm`` text for the step at which the run resumes."""

    steps: Sequence[FilledStep]
    past_entries: Sequence[Entry]
    io: RunbookIO
    confirm: str = ""
    _last_phases: dict[str, str] = field(default_factory=dict)

    def execute(self) -> RunState:
        """Run the remaining steps until the end or until one stops the run. Return the state of the run."""
        self._last_phases = {
            entry.step: entry.phase for entry in self.past_entries if entry.step and entry.phase != Phase.RESULT
        }
        for step in self.steps:
            if self._last_phases.get(step.id) in PASSED:
                continue
            outcome = (
                StepOutcome(Phase.PAUSED, "a pause was requested") if self.io.pause_requested else self._run_step(step)
            )
            self.io.record(step, outcome.phase, outcome.reason)
            self._last_phases[step.id], self.confirm = outcome.phase, ""
            if outcome.phase not in PASSED:
                return _STATES[Phase(outcome.phase)]
        return RunState.DONE

    def _run_step(self, step: FilledStep) -> StepOutcome:
        phases = [entry.phase for entry in self.past_entries if entry.step == step.id]
        begun, commands_done = Phase.INTENT in phases, phases.count(Phase.RESULT)
        marked_done = self._confirmed(step, "done")
        if not begun and not marked_done and (skipped := self._skip_outcome(step)):
            return skipped
        self.io.show_step(step)
        # A manual action or a command that was already carried out may have invalidated the before conditions.
        untouched = not (marked_done or commands_done or (begun and step.human))
        if untouched and (unmet := self.io.wait_for_conditions(step, step.before, _BEFORE_TIMEOUT)):
            return StepOutcome(Phase.REFUSED, unmet.reason)
        if step.ask and not (begun or marked_done) and (declined := self._ask(step)):
            return declined
        runs_native = step.native and not (marked_done or step.human or step.pvefleet)
        if runs_native and commands_done < len(step.native) and not self.io.ask_approval(step):
            return StepOutcome(Phase.PAUSED, "the operator has not approved the commands of this step")
        self.io.record(step, Phase.INTENT)
        outcome = self._act(step, commands_done, marked_done=marked_done)
        if outcome.phase == Phase.DONE and (unmet := self.io.wait_for_conditions(step, step.after, step.within)):
            return StepOutcome(Phase.STUCK, unmet.reason)
        return outcome

    def _confirmed(self, step: FilledStep, answer: str) -> bool:
        return same_confirmation(self.confirm, f"{step.id} {answer}")

    def _skip_outcome(self, step: FilledStep) -> StepOutcome | None:
        """Return the outcome of a step that must not run, or None. A condition that cannot be tested stops the run."""
        if step.follows and self._last_phases.get(step.follows) != Phase.DONE:
            return StepOutcome(SKIPPED, f"step {step.follows} was skipped")
        if (unmet := self.io.wait_for_conditions(step, step.when, 0.0)) is None:
            return None
        return (
            StepOutcome(Phase.REFUSED, unmet.reason)
            if unmet.test_error
            else StepOutcome(SKIPPED, f"needed only if {unmet.description}")
        )

    def _ask(self, step: FilledStep) -> StepOutcome | None:
        answer: bool | None = self._confirmed(step, "yes")
        if not answer and not self._confirmed(step, "no"):
            answer = self.io.ask_decision(step.ask)
        if answer is None:
            return StepOutcome(Phase.PAUSED, awaiting(f"{step.id} yes"))
        return None if answer else StepOutcome(SKIPPED, f"declined by {self.io.operator}")

    def _act(self, step: FilledStep, commands_done: int, *, marked_done: bool) -> StepOutcome:
        if marked_done or step.human:
            if marked_done or self.io.ask_step_done(step):
                return StepOutcome(Phase.DONE, f"marked as done by {self.io.operator}")
            return StepOutcome(Phase.PAUSED, awaiting(f"{step.id} done"))
        confirm = "" if self._confirmed(step, "yes") else self.confirm
        for number in range(commands_done, len(step.pvefleet or step.native)):
            outcome = self.io.run_command(step, number, confirm)
            if outcome.phase != Phase.DONE:
                return outcome
            self.io.record(step, Phase.RESULT, f"command {number + 1}")
            confirm = ""
        return StepOutcome(Phase.DONE, f"approved by {self.io.operator}" if step.ask else "")
