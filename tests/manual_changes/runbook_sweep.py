"""Stop a runbook, let a second person act, and continue with only the last line of each screen."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from pvefleet.core.command_ids import command_id, is_run_of_command
from pvefleet.engine.journal import Entry, run_state
from pvefleet.engine.reports.runs import PASSED, RunState, RunStep
from pvefleet.engine.state_machine import Phase
from pvefleet.features.runbooks.conditions import describes_outage
from pvefleet.features.runbooks.filled import FilledStep
from pvefleet.features.runbooks.run_report import journaled_runbook, run_report
from tests.manual_changes.runbook_scenarios import RunbookScenario
from tests.support.in_memory.call import Call
from tests.support.runbook_player import BYSTANDER, Killed, Screen

_MAX_REPEATS = 4
"""The advice is a loop if it gives the same line at the same step this often."""
_CHANGES = (
    r"^(qm (start|stop|migrate|unlock)|pvesr (enable|disable|schedule-now)|zfs rename|ha-manager (?!status)|.* -e \d)"
)
_AFTERWARDS_SECONDS = 1200
"""Long enough for an HA failback, and for every replication job to run."""


@dataclass(frozen=True)
class RunbookStop:
    """The occurrence *number* of a place at which the run stops. *label* describes it."""

    number: int
    label: str


class RunbookCase:
    """One play of a scenario. The run stops at *stop*; without one, the play collects all places in ``stops``."""

    def __init__(self, scenario: RunbookScenario, directory: Path, stop: RunbookStop | None = None) -> None:
        directory.mkdir()
        self.scenario, self.player, self.stop = scenario, scenario.build(directory), stop
        self.stops: list[RunbookStop] = []
        self.faults: list[str] = []
        self.player.stage.violations = self.faults
        self.player.before_entry, self.player.after_entry = self._before_entry, self._after_entry
        self.player.stage.before(_CHANGES, self._before_change)
        self._is_armed, self._in_command = True, False
        self.is_healed = False

    def play(self, action: SecondPerson | None = None) -> list[str]:
        """Play the case, and return what went wrong."""
        line = self._follow(f"runbook.run {self.scenario.start} --yes")
        self._is_armed = False
        if action:
            assert line, f"the run did not reach {self.stop}\n{self.player}"
            must_close = self._act(action)
            changes, started = len(self.player.stage.commands(_CHANGES)), len(self.player.started)
            self._follow(line)
            if must_close and (self.player.stage.commands(_CHANGES)[changes:] or self.player.started[started:]):
                self.faults.append("the runbook has acted although its fault had gone")
        self.player.wait(_AFTERWARDS_SECONDS)
        self._judge()
        return self.faults

    def _act(self, action: SecondPerson) -> bool:
        """Let the second person act. Return whether that has ended a fault on which the current step relies."""
        action(self)
        if not (self.is_healed and (current := self._current())):
            return False
        step, _ = current
        has_action = bool(step.human or step.pvefleet)
        return has_action and not step.ends_premise and any(map(describes_outage, step.premise))

    def _judge(self) -> None:
        run = self.player.runbook_run
        state = run_state(run.entries)
        if state is RunState.DONE and not self.scenario.is_recovered(self.player):
            self.faults.append("the runbook is done, but has not reached its goal")
        if state is not RunState.DONE and not (state is RunState.CLEANED and self.is_healed):
            self.faults.append(f"the last lines leave the run {state.words}")
        steps = journaled_runbook(run.header).steps
        own_ids = [command_id(run.header.id, step.id, number) for step in steps for number in range(len(step.pvefleet))]
        for line in (line for line in self.player.started if line.startswith("run.resume")):
            if not any(is_run_of_command(line.split()[-1], own_id) for own_id in own_ids):
                self.faults.append(f"the runbook has resumed another run: {line}")

    def _current(self) -> tuple[FilledStep, RunStep] | None:
        run = self.player.runbook_run
        pairs = zip(journaled_runbook(run.header).steps, run_report(run).steps, strict=True)
        return next(((step, shown) for step, shown in pairs if shown.phase not in PASSED), None)

    def _follow(self, line: str) -> str:
        """Run last lines until the run is closed. If the stop is reached first, return the line that comes next."""
        typed: Counter[tuple[str, str]] = Counter()
        while max(typed.values(), default=0) < _MAX_REPEATS:
            screen = self._type(line)
            run = self.player.runbook_run
            resume = f"run.resume {run.header.id} --yes"
            if screen.exit_code is None:
                return resume
            if run.closed:
                return ""
            line = self._next_line(screen) or resume
            typed[line, self._current()[0].id] += 1
            if self._reaches(f"the pause in step {self._current()[0].id}"):
                return line
        return ""

    def _type(self, line: str) -> Screen:
        """Run a line. The operator does the work of a manual step first, and agrees to resume or abort a run."""
        if line.endswith(" done' --yes"):
            title = self._current()[1].title
            next(work for start, work in self.scenario.manual_work.items() if title.startswith(start))(self.player)
        if line.startswith(("run.resume", "run.clean")) and "--yes" not in line:
            line += " --yes"
        self._in_command = True
        try:
            return self.player.type(line)
        finally:
            self._in_command = False

    def _next_line(self, screen: Screen) -> str:
        """Return the last line, if it concerns a run. No last line answers a question, so the operator answers yes."""
        step, shown = self._current()
        if "--accept" in screen.next_command or " yes'" in screen.next_command:
            self.faults.append(f"the last line makes a decision: {screen.next_command}")
        if shown.awaits == f"{step.id} yes":
            return f"run.resume {self.player.runbook_run.header.id} --confirm '{shown.awaits}' --yes"
        return screen.next_command if screen.next_command.startswith("run.") else ""

    def _reaches(self, label: str) -> bool:
        if not self._is_armed:
            return False
        self.stops.append(RunbookStop(len(self.stops), label))
        self._is_armed = self.stop is None or self.stop.number != self.stops[-1].number
        return not self._is_armed

    def _before_entry(self, step: str, phase: str) -> None:
        if phase == Phase.RESULT and self._reaches(f"a kill after a command of step {step}"):
            raise Killed

    def _after_entry(self, entry: Entry) -> None:
        if entry.step and entry.phase == Phase.INTENT and self._reaches(f"a kill after an intent of step {entry.step}"):
            raise Killed

    def _before_change(self, call: Call) -> None:
        if self._in_command and self._reaches(f"a kill during {call.line}"):
            self.player.kill()


SecondPerson = Callable[[RunbookCase], object]


def nobody_acts(_case: RunbookCase) -> None:
    pass


def the_fault_heals(case: RunbookCase) -> None:
    case.scenario.heal(case.player)
    case.is_healed = True


def the_same_tasks_run_with_other_arguments(case: RunbookCase) -> None:
    """The operator is the same user on the same workstation. A command that does not apply yet is refused."""
    for line in case.scenario.same_tasks:
        case.player.type(f"{line} --yes")


def another_run_is_left_open(case: RunbookCase) -> None:
    hook = case.player.kill_at(f"^qm snapshot {BYSTANDER}")
    case.player.type(f"snapshot.create {BYSTANDER} other --yes")
    hook.remove()


SECOND_PERSONS = (nobody_acts, the_fault_heals, the_same_tasks_run_with_other_arguments, another_run_is_left_open)
