"""Follows a runbook step by step: what is skipped, asked, run and journalled. All that it touches is handed in.

It can be killed anywhere. Whoever goes on has the journal: steps that are over stay so, commands that have ended well
are not given again, and a step that was begun is not skipped for what it has changed itself.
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
"""Seconds for which what must hold before a step is waited for: the step before may still be settling."""
_STATES = {Phase.REFUSED: RunState.STOPPED, Phase.STUCK: RunState.STUCK, Phase.PAUSED: RunState.PAUSED}


@dataclass(frozen=True, slots=True)
class Outcome:
    """What has become of a step or of one of its commands: a phase of the journal, and why."""

    phase: str
    why: str = ""


@dataclass(frozen=True, slots=True)
class Unmet:
    """A condition in its *words* that does not hold; or why it was *unseen* whether it does."""

    words: str
    unseen: str = ""

    @property
    def why(self) -> str:
        """The reason as the operator reads it."""
        if self.unseen:
            return f"could not check whether {self.words}: {self.unseen}"
        return f"condition not met: {self.words}"


class Surroundings(Protocol):
    """The cluster, the operator and the journal."""

    @property
    def who(self) -> str:
        """Who answers."""

    @property
    def pause_asked(self) -> bool:
        """Has somebody asked the run to stop?"""

    def note(self, step: FilledStep, phase: str, why: str = "") -> None:
        """Journal something."""

    def show(self, step: FilledStep) -> None:
        """Tell the operator what comes now."""

    def unmet(self, step: FilledStep, conditions: Sequence[Condition], seconds: float) -> Unmet | None:
        """Return the first that does not hold, after so many seconds at the latest; None as soon as all do."""

    def decide(self, question: str) -> bool | None:
        """Return a person's answer; None where there is none."""

    def tick(self, step: FilledStep) -> bool:
        """Does a person say that it is done?"""

    def agreed(self, step: FilledStep) -> bool:
        """May its native commands be run?"""

    def give(self, step: FilledStep, number: int, confirm: str) -> Outcome:
        """Run the command with that number, of ours or else a native one; *confirm* is a text that it may ask for."""


@dataclass
class Follower:
    """One attempt at a run. *confirm* is what the operator has said of the step at which it goes on."""

    steps: Sequence[FilledStep]
    past: Sequence[Entry]
    around: Surroundings
    confirm: str = ""
    _last: dict[str, str] = field(default_factory=dict)

    def follow(self) -> RunState:
        """Go on as far as it can, and return what the run is then."""
        self._last = {one.step: one.phase for one in self.past if one.step and one.phase != Phase.RESULT}
        for step in self.steps:
            if self._last.get(step.id) in PASSED:
                continue
            ended = Outcome(Phase.PAUSED, "a pause was requested") if self.around.pause_asked else self._step(step)
            self.around.note(step, ended.phase, ended.why)
            self._last[step.id], self.confirm = ended.phase, ""
            if ended.phase not in PASSED:
                return _STATES[Phase(ended.phase)]
        return RunState.DONE

    def _step(self, step: FilledStep) -> Outcome:
        phases = [one.phase for one in self.past if one.step == step.id]
        begun, given = Phase.INTENT in phases, phases.count(Phase.RESULT)
        ticked = self._confirmed(step, "done")
        if not begun and not ticked and (skipped := self._skipped(step)):
            return skipped
        self.around.show(step)
        # What a person or a command has done already may well have made it untrue.
        untouched = not (ticked or given or (begun and step.human))
        if untouched and (unmet := self.around.unmet(step, step.before, _PATIENCE)):
            return Outcome(Phase.REFUSED, unmet.why)
        if step.ask and not (begun or ticked) and (declined := self._asked(step)):
            return declined
        by_us = step.native and not (ticked or step.human or step.ours)
        if by_us and given < len(step.native) and not self.around.agreed(step):
            return Outcome(Phase.PAUSED, "the operator has not approved the commands of this step")
        self.around.note(step, Phase.INTENT)
        ended = self._act(step, given, ticked=ticked)
        if ended.phase == Phase.DONE and (unmet := self.around.unmet(step, step.after, step.within)):
            return Outcome(Phase.STUCK, unmet.why)
        return ended

    def _confirmed(self, step: FilledStep, answer: str) -> bool:
        return same_confirmation(self.confirm, f"{step.id} {answer}")

    def _skipped(self, step: FilledStep) -> Outcome | None:
        """Return why a step is left out. What was not seen is no reason for that, nor for taking it."""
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
            ended = self.around.give(step, number, confirm)
            if ended.phase != Phase.DONE:
                return ended
            self.around.note(step, Phase.RESULT, f"command {number + 1}")
            confirm = ""
        return Outcome(Phase.DONE, f"approved by {self.around.who}" if step.ask else "")
