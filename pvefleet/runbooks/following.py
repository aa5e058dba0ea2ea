"""Execute a runbook step by step: decide what to skip, ask, run and journal. All I/O goes through an injected object.

A run can be killed at any point and resumed from its journal. Finished steps stay finished, commands that succeeded
are not repeated, and a step that has started is not skipped because of its own changes.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Protocol

from pvefleet.cluster.run import PASSED, SKIPPED, RunState
from pvefleet.core.confirmation import same_confirmation
from pvefleet.engine.drive import Phase
from pvefleet.engine.journal import Entry, awaiting
from pvefleet.runbooks.filled import Condition, FilledStep

_PATIENCE = 15.0
"""Seconds to wait for a step's ``before`` conditions, because the previous step may still be taking effect."""
_STATES = {Phase.REFUSED: RunState.STOPPED, Phase.STUCK: RunState.STUCK, Phase.PAUSED: RunState.PAUSED}


@dataclass(frozen=True, slots=True)
class Outcome:
    """The result of a step or of one of its commands: a journal phase and the reason for it."""

    phase: str
    why: str = ""


@dataclass(frozen=True, slots=True)
class Unmet:
    """A condition, described by *words*, that is not met. If it could not be tested, *unseen* gives the reason."""

    words: str
    unseen: str = ""

    @property
    def why(self) -> str:
        """The reason to show to the operator."""
        if self.unseen:
            return f"could not check whether {self.words}: {self.unseen}"
        return f"condition not met: {self.words}"


class Surroundings(Protocol):
    """The interface to the cluster, the operator and the run journal."""

    @property
    def who(self) -> str:
        """The operator's identity, as recorded in the journal."""

    @property
    def pause_asked(self) -> bool:
        """Whether a pause of the run has been requested."""

    def note(self, step: FilledStep, phase: str, why: str = "") -> None:
        """Record a phase of *step* in the journal."""

    def show(self, step: FilledStep) -> None:
        """Show the operator the step that is about to run."""

    def unmet(self, step: FilledStep, conditions: Sequence[Condition], seconds: float) -> Unmet | None:
        """Wait up to *seconds* for the conditions. Return None once all are met, or else the first unmet condition."""

    def decide(self, question: str) -> bool | None:
        """Ask the operator a yes/no question. Return None if there is no answer."""

    def tick(self, step: FilledStep) -> bool:
        """Return whether the operator confirms that the manual step is done."""

    def agreed(self, step: FilledStep) -> bool:
        """Return whether the operator approves the native commands of *step*."""

    def give(self, step: FilledStep, number: int, confirm: str) -> Outcome:
        """Run the pvefleet command at index *number*, or the native command if the step has no pvefleet commands.

        *confirm* is passed to a command that asks for a typed confirmation.
        """


@dataclass
class Follower:
    """One attempt at a run. *confirm* is the operator's ``--confirm`` text for the step at which the run resumes."""

    steps: Sequence[FilledStep]
    past: Sequence[Entry]
    around: Surroundings
    confirm: str = ""
    _last: dict[str, str] = field(default_factory=dict)

    def follow(self) -> RunState:
        """Run the remaining steps until the end or until one stops the run. Return the state of the run."""
        self._last = {entry.step: entry.phase for entry in self.past if entry.step and entry.phase != Phase.RESULT}
        for step in self.steps:
            if self._last.get(step.id) in PASSED:
                continue
            outcome = Outcome(Phase.PAUSED, "a pause was requested") if self.around.pause_asked else self._step(step)
            self.around.note(step, outcome.phase, outcome.why)
            self._last[step.id], self.confirm = outcome.phase, ""
            if outcome.phase not in PASSED:
                return _STATES[Phase(outcome.phase)]
        return RunState.DONE

    def _step(self, step: FilledStep) -> Outcome:
        phases = [entry.phase for entry in self.past if entry.step == step.id]
        begun, commands_done = Phase.INTENT in phases, phases.count(Phase.RESULT)
        marked_done = self._confirmed(step, "done")
        if not begun and not marked_done and (skipped := self._skipped(step)):
            return skipped
        self.around.show(step)
        # A manual action or a command that was already carried out may have invalidated the before conditions.
        untouched = not (marked_done or commands_done or (begun and step.human))
        if untouched and (unmet := self.around.unmet(step, step.before, _PATIENCE)):
            return Outcome(Phase.REFUSED, unmet.why)
        if step.ask and not (begun or marked_done) and (declined := self._asked(step)):
            return declined
        runs_native = step.native and not (marked_done or step.human or step.ours)
        if runs_native and commands_done < len(step.native) and not self.around.agreed(step):
            return Outcome(Phase.PAUSED, "the operator has not approved the commands of this step")
        self.around.note(step, Phase.INTENT)
        outcome = self._act(step, commands_done, ticked=marked_done)
        if outcome.phase == Phase.DONE and (unmet := self.around.unmet(step, step.after, step.within)):
            return Outcome(Phase.STUCK, unmet.why)
        return outcome

    def _confirmed(self, step: FilledStep, answer: str) -> bool:
        return same_confirmation(self.confirm, f"{step.id} {answer}")

    def _skipped(self, step: FilledStep) -> Outcome | None:
        """Return the outcome of a step that must not run, or None. A condition that cannot be tested stops the run."""
        if step.follows and self._last.get(step.follows) != Phase.DONE:
            return Outcome(SKIPPED, f"step {step.follows} was skipped")
        if (unmet := self.around.unmet(step, step.when, 0.0)) is None:
            return None
        return Outcome(Phase.REFUSED, unmet.why) if unmet.unseen else Outcome(SKIPPED, f"needed only if {unmet.words}")

    def _asked(self, step: FilledStep) -> Outcome | None:
        answer: bool | None = self._confirmed(step, "yes")
        if not answer and not self._confirmed(step, "no"):
            answer = self.around.decide(step.ask)
        if answer is None:
            return Outcome(Phase.PAUSED, awaiting(f"{step.id} yes"))
        return None if answer else Outcome(SKIPPED, f"declined by {self.around.who}")

    def _act(self, step: FilledStep, given: int, *, ticked: bool) -> Outcome:
        if ticked or step.human:
            if ticked or self.around.tick(step):
                return Outcome(Phase.DONE, f"marked as done by {self.around.who}")
            return Outcome(Phase.PAUSED, awaiting(f"{step.id} done"))
        confirm = "" if self._confirmed(step, "yes") else self.confirm
        for number in range(given, len(step.ours or step.native)):
            outcome = self.around.give(step, number, confirm)
            if outcome.phase != Phase.DONE:
                return outcome
            self.around.note(step, Phase.RESULT, f"command {number + 1}")
            confirm = ""
        return Outcome(Phase.DONE, f"approved by {self.around.who}" if step.ask else "")
