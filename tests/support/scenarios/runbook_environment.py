"""A simulated operator, cluster and run journal for the runbook executor."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field

from pvefleet.engine.journal import Entry
from pvefleet.engine.reports.runs import RunState
from pvefleet.features.runbooks.execution import RunbookExecutor, StepOutcome, UnmetCondition
from pvefleet.features.runbooks.filled import Condition, FilledStep


class Killed(BaseException):
    pass


@dataclass
class FakeRunbookEnvironment:
    """Everything that the runbook executor interacts with.

    The command ``+fact`` makes a fact true, and ``-fact`` makes it false. The entry ``?fact`` in ``facts`` means that
    the fact cannot be checked. ``while_asking`` is called at each prompt. ``lives`` is the number of kill points to
    pass before the executor is killed.
    """

    facts: set[str] = field(default_factory=set)
    answer: bool | None = True
    person: bool = True
    consent: bool = True
    pause_requested: bool = False
    operator: str = "ops@desk"
    lives: int = -1
    is_approved_in_advance: bool = False
    epoch: int = 0
    while_asking: Callable[[], object] = tuple
    journal: list[Entry] = field(default_factory=list)
    given: list[str] = field(default_factory=list)

    def _pass_kill_point(self) -> None:
        self.lives -= 1
        if self.lives == -1:
            raise Killed

    def follow(self, steps: Sequence[FilledStep], confirm: str = "") -> RunState:
        self.epoch += 1
        return RunbookExecutor(steps, tuple(self.journal), self, confirm).execute()

    def outcomes(self) -> dict[str, tuple[str, str]]:
        return {entry.step: (entry.phase, entry.why) for entry in self.journal}

    def record(self, step: FilledStep, phase: str, why: str = "") -> None:
        self._pass_kill_point()
        self.journal.append(Entry(self.epoch, len(self.journal), "", step.id, phase, why))
        self._pass_kill_point()

    def show_step(self, step: FilledStep) -> None:
        self._pass_kill_point()

    def wait_for_conditions(
        self, step: FilledStep, conditions: Sequence[Condition], seconds: float
    ) -> UnmetCondition | None:
        unmet = (condition.words for condition in conditions if condition.words not in self.facts)
        return next((UnmetCondition(fact, "no answer" if f"?{fact}" in self.facts else "") for fact in unmet), None)

    def ask_decision(self, question: str) -> bool | None:
        self.while_asking()
        return self.answer

    def ask_step_done(self, step: FilledStep) -> bool:
        self.while_asking()
        return self.person

    def ask_approval(self, step: FilledStep) -> bool:
        self.while_asking()
        return self.consent

    def command_id(self, step: FilledStep, number: int) -> str:
        return f"{step.id}.{number}"

    def has_run(self, step: FilledStep, number: int) -> bool | None:
        return None

    def why_not_in_effect(self, step: FilledStep, number: int) -> str:
        return "" if step.pvefleet[number][0] in self.facts else "it still has changes to make"

    def run_command(self, step: FilledStep, number: int, confirm: str) -> StepOutcome:
        line = step.pvefleet[number][0] if step.pvefleet else step.native[number].line
        self.given.append(line)
        (self.facts.add if line[0] == "+" else self.facts.discard)(line[1:])
        return StepOutcome("stuck", "it has failed") if line == "false" else StepOutcome("done")
