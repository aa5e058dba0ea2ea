"""Execute a runbook step by step: decide what to skip, ask, run and journal. All I/O goes through an injected object.

A run can be killed at any point and resumed from its journal. Finished steps stay finished, commands that succeeded
are not repeated unless they protect data, and a step that has acted is not skipped because of its own changes. After
every wait, the step's premise and conditions are tested again.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Protocol

from pvefleet.core.confirmation import same_confirmation
from pvefleet.engine.journal import Entry, awaiting, step_history
from pvefleet.engine.reports.runs import PASSED, SKIPPED, RunState
from pvefleet.engine.state_machine import Phase
from pvefleet.features.runbooks.filled import Condition, FilledStep
from pvefleet.features.runbooks.premise import is_premise_lost, lost_premise_reason
from pvefleet.features.runbooks.protection import protects_data
from pvefleet.features.runbooks.questions import with_outage_question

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


@dataclass(frozen=True, slots=True)
class _Progress:
    """How far earlier attempts have brought a step.

    Attributes:
        started: the step has passed its question, and has reached its action.
        marked_done: the operator states with ``--confirm`` that the step is done.
        has_run: the current command has a run that is open or has succeeded.
        has_acted: the step itself may be the reason why its premise no longer holds.
        may_have_acted: the same, or the effect of an interrupted command is unknown. Such a step is never skipped.
    """

    started: bool
    marked_done: bool
    commands_done: int
    has_run: bool
    has_acted: bool
    may_have_acted: bool


class RunbookIO(Protocol):
    """The interface to the cluster, the operator and the run journal."""

    @property
    def operator(self) -> str:
        """The operator's identity, as recorded in the journal."""

    @property
    def pause_requested(self) -> bool:
        """Whether a pause of the run has been requested."""

    @property
    def is_approved_in_advance(self) -> bool:
        """Whether native commands may run without a prompt."""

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

    def command_id(self, step: FilledStep, number: int) -> str:
        """Return the ID that marks the runs of the pvefleet command at index *number*."""

    def has_run(self, step: FilledStep, number: int) -> bool | None:
        """Check whether the pvefleet command at index *number* has a run that is open or has succeeded.

        Return None if it has no such run, but may have changed something.
        """

    def why_not_in_effect(self, step: FilledStep, number: int) -> str:
        """Return why the effect of the pvefleet command at index *number* is not verified, or an empty string."""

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
        progress = self._progress(step)
        if stop := self._skip_outcome(step, progress) or self._premise_outcome(step, progress):
            return stop
        self.io.show_step(step)
        if stop := self._before_outcome(step, progress) or self._obtain_consent(step, progress):
            return stop
        if progress.marked_done or step.human:
            outcome = self._complete_manually(step, progress)
        else:
            outcome = self._run_commands(step, progress)
        return (self._after_outcome(step) or outcome) if outcome.phase == Phase.DONE else outcome

    def _progress(self, step: FilledStep) -> _Progress:
        entries = [entry for entry in self.past_entries if entry.step == step.id]
        phases = {entry.phase for entry in entries}
        commands_done = len({entry.why for entry in entries if entry.phase == Phase.RESULT})
        started, marked_done = Phase.INTENT in phases, self._confirmed(step, "done")
        known = bool(marked_done or commands_done or Phase.STUCK in phases or (started and step.human))
        interrupted = step.id in step_history(entries).acted
        # The runs of a command show whether it has acted. Only a command with an ID has runs.
        traceable = bool(step.pvefleet) and all(entry.why for entry in entries if entry.phase == Phase.INTENT)
        has_run = started and commands_done < len(step.pvefleet) and self.io.has_run(step, commands_done)
        has_acted = known or has_run is True or (interrupted and not traceable)
        return _Progress(
            started=started,
            marked_done=marked_done,
            commands_done=commands_done,
            has_run=has_run is True,
            has_acted=has_acted,
            may_have_acted=has_acted or (interrupted and has_run is None),
        )

    def _confirmed(self, step: FilledStep, answer: str) -> bool:
        return same_confirmation(self.confirm, f"{step.id} {answer}")

    def _skip_outcome(self, step: FilledStep, progress: _Progress) -> StepOutcome | None:
        """Return the outcome of a step that must not run, or None. A condition that cannot be tested stops the run."""
        if progress.may_have_acted:
            return None
        if step.follows and self._last_phases.get(step.follows) != Phase.DONE:
            return StepOutcome(SKIPPED, f"step {step.follows} was skipped")
        if (unmet := self.io.wait_for_conditions(step, step.when, 0.0)) is None:
            return None
        return (
            StepOutcome(Phase.REFUSED, unmet.reason)
            if unmet.test_error
            else StepOutcome(SKIPPED, f"needed only if {unmet.description}")
        )

    def _premise_outcome(self, step: FilledStep, progress: _Progress) -> StepOutcome | None:
        """Test the premise before the step acts. A step that has only its ``after`` conditions left may finish."""
        only_waits = progress.started and not step.human and progress.commands_done == len(step.pvefleet or step.native)
        if only_waits or (step.ends_premise and progress.has_acted):
            return None
        return self._test_premise(step)

    def _test_premise(self, step: FilledStep) -> StepOutcome | None:
        premise = [with_outage_question(condition) for condition in step.premise]
        if (unmet := self.io.wait_for_conditions(step, premise, 0.0)) is None:
            return None
        return StepOutcome(Phase.REFUSED, unmet.reason if unmet.test_error else lost_premise_reason(unmet.reason))

    def _test_lasting_premise(self, step: FilledStep) -> StepOutcome | None:
        """Test the premise of a step that has acted, unless its own action may have ended the fault."""
        return None if step.ends_premise else self._test_premise(step)

    def _before_outcome(self, step: FilledStep, progress: _Progress) -> StepOutcome | None:
        # A manual action or a command that was already carried out may have invalidated the before conditions.
        if progress.marked_done or progress.commands_done or progress.has_run or (progress.started and step.human):
            return None
        unmet = self.io.wait_for_conditions(step, step.before, _BEFORE_TIMEOUT)
        return StepOutcome(Phase.REFUSED, unmet.reason) if unmet else None

    def _after_outcome(self, step: FilledStep) -> StepOutcome | None:
        lost = self._test_lasting_premise(step) if step.after else None
        # Without the premise, there is nothing to wait for.
        if (unmet := self.io.wait_for_conditions(step, step.after, 0.0 if lost else step.within)) is None:
            return None
        return lost or self._test_lasting_premise(step) or StepOutcome(Phase.STUCK, unmet.reason)

    def _obtain_consent(self, step: FilledStep, progress: _Progress) -> StepOutcome | None:
        """Ask the step's question and have its native commands approved. Return None if the step may act."""
        if progress.marked_done:
            return None
        if step.ask and not progress.started and not self._confirmed(step, "yes"):
            answer = False if self._confirmed(step, "no") else self.io.ask_decision(step.ask)
            if answer is None:
                return StepOutcome(Phase.PAUSED, awaiting(f"{step.id} yes"))
            if not answer:
                return StepOutcome(SKIPPED, f"declined by {self.io.operator}")
            if stop := self._test_again(step, progress):
                return stop
        runs_native = not (step.human or step.pvefleet) and progress.commands_done < len(step.native)
        if not runs_native or self.io.is_approved_in_advance:
            return None
        if not self.io.ask_approval(step):
            return StepOutcome(Phase.PAUSED, "the operator has not approved the commands of this step")
        return self._test_again(step, progress)

    def _test_again(self, step: FilledStep, progress: _Progress) -> StepOutcome | None:
        """Repeat the tests that precede the step, because a prompt may have been open for hours."""
        return (
            self._skip_outcome(step, progress)
            or self._premise_outcome(step, progress)
            or self._before_outcome(step, progress)
        )

    def _complete_manually(self, step: FilledStep, progress: _Progress) -> StepOutcome:
        self.io.record(step, Phase.INTENT)
        if not progress.marked_done:
            if not self.io.ask_step_done(step):
                return StepOutcome(Phase.PAUSED, awaiting(f"{step.id} done"))
            if stop := self._test_lasting_premise(step):
                return stop
        for number, command in enumerate(() if step.after else step.pvefleet):
            if protects_data(command) and (reason := self.io.why_not_in_effect(step, number)):
                return StepOutcome(Phase.STUCK, reason)
        return StepOutcome(Phase.DONE, f"marked as done by {self.io.operator}")

    def _run_commands(self, step: FilledStep, progress: _Progress) -> StepOutcome:
        """Run the remaining commands in order. The first command that fails ends the step."""
        confirm = "" if self._confirmed(step, "yes") else self.confirm
        # The effect of a command that protects data may have been reverted since an earlier attempt.
        repeated = [number for number, command in enumerate(step.pvefleet) if protects_data(command)]
        numbers = sorted({*repeated, *range(progress.commands_done, len(step.pvefleet or step.native))})
        if not (step.pvefleet and numbers):
            self.io.record(step, Phase.INTENT)
        for number in numbers:
            if number != numbers[0] and (stop := self._test_lasting_premise(step)):
                return stop
            if step.pvefleet:
                self.io.record(
                    step, Phase.INTENT, f"command {number + 1} has the ID {self.io.command_id(step, number)}"
                )
            outcome = self.io.run_command(step, number, confirm)
            if outcome.phase == Phase.REFUSED:
                # The fault may have gone while the command's own prompt was open.
                is_untouched = number == numbers[0] and not progress.has_acted
                lost = self._test_premise(step) if is_untouched else self._test_lasting_premise(step)
                return lost if lost and is_premise_lost(lost.reason) else outcome
            if outcome.phase != Phase.DONE:
                return outcome
            self.io.record(step, Phase.RESULT, f"command {number + 1}")
            if number >= progress.commands_done:
                confirm = ""
        return StepOutcome(Phase.DONE, f"approved by {self.io.operator}" if step.ask else "")
