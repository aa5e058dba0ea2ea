"""Stop a run, let a second person act, and continue the run a day later as an unattended script does."""

from __future__ import annotations

import re
import shlex
import shutil
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from copy import deepcopy
from dataclasses import dataclass, field, replace
from enum import StrEnum
from pathlib import Path
from typing import Any

import pytest

from pvefleet.cli import runs as run_commands
from pvefleet.core.errors import PvefleetError, Refused
from pvefleet.engine import journal_copies, runs
from pvefleet.engine.journal import run_state, step_history
from pvefleet.engine.journal_copies import KnownRun
from pvefleet.engine.lanes import actions_of
from pvefleet.engine.planning import Planned
from pvefleet.engine.reports.runs import RunEvent, RunReport, RunState
from pvefleet.engine.run_context import RunContext
from pvefleet.engine.settling import Settling
from pvefleet.model.verdict import Verdict
from tests.gates.capture import Scenario
from tests.manual_changes import oracle
from tests.manual_changes.actions import DAY, Action, Ledger, Person, do_nothing
from tests.manual_changes.aftermath import SETTLING_SECONDS, collected_violations, let_proxmox_work
from tests.manual_changes.model import is_up, log_tasks, native_commands, power_on, remaining_commands
from tests.support.failed_runs import with_failing_commands
from tests.support.in_memory.process import Killed, Process
from tests.support.in_memory.stage import Stage
from tests.support.stage_operator import StageOperator

RUN = "20261121-035000-0001"
"""This differs from the ID of any run with which a scenario prepares its cluster."""
_MAX_COMMANDS = 6
_LONG_TIMEOUT = 400
"""While all nodes are up and no task is running, a step that waits out a longer timeout waits in vain."""


class Ending(StrEnum):
    """The command with which the operator returns to the run."""

    RESUME = f"fab run.resume {RUN}"
    UNDO = f"fab run.undo {RUN}"
    CLEAN = f"fab run.clean --run {RUN}"


@dataclass(frozen=True)
class Stop:
    """A step after which the process is killed, or whose commands fail. *command* is the index of the only one."""

    step: str
    killed: bool
    command: int | None = None

    def __str__(self) -> str:
        command = "" if self.command is None else f"command {self.command} of "
        return f"{'killed after' if self.killed else 'failed at'} {command}{self.step}"


def stops_of(plan: Planned, ended_at: Mapping[str, int]) -> list[Stop]:
    """Return every way to stop a run whose steps have ended at the kill points *ended_at*.

    Steps that end in the same poll share one kill.
    """
    last_of_poll = {kill_point: step for step, kill_point in ended_at.items()}
    stops = [Stop(step, killed=True) for step in last_of_poll.values()]
    stops += [Stop(step, killed=False) for step in ended_at]
    for step in (step for step in actions_of(plan.lanes) if step.id in ended_at and len(step.act) > 1):
        stops += [Stop(step.id, killed=False, command=index) for index in range(len(step.act))]
    return stops


class SavedStage:
    """An idle in-memory cluster with its files. Only the latest copy can be used, because all share one directory."""

    def __init__(self, stage: Any, name: str) -> None:
        assert not stage._due, "a scheduled effect would act on the original"
        self._stage, self._files = stage, stage.root.with_name(name)
        _replace_directory(stage.root, self._files)

    def copy(self) -> Any:
        _replace_directory(self._files, self._stage.root)
        return deepcopy(self._stage)


def _replace_directory(source: Path, target: Path) -> None:
    shutil.rmtree(target, ignore_errors=True)
    # A named pipe cannot be copied. It is created again when it is needed.
    shutil.copytree(source, target, symlinks=True, ignore=shutil.ignore_patterns(".bell"))


class _ImpatientClock:
    """The clock of *process*. Its pauses grow while nothing can change, so that a timeout takes few polls."""

    def __init__(self, process: Process) -> None:
        self.monotonic, self.timestamp, self.nonce = process.monotonic, process.timestamp, process.nonce
        self._process, self._state, self._idle_polls = process, "", 0

    def pause(self, seconds: float) -> None:
        stage = self._process.stage
        state = stage.world.fingerprint
        self._idle_polls = self._idle_polls + 1 if state == self._state and not stage._due else 0
        self._state = state
        self._process.pause(seconds * 2 ** min(max(self._idle_polls - 2, 0), 7))


def _run_context(process: Process, secret: str) -> RunContext:
    return replace(process.run_context(), time=_ImpatientClock(process), read_secret=lambda _name: secret.encode())


class Sweep:
    """The cases of one scenario.

    Attributes:
        start: the cluster model before the run.
        goal: the cluster after an undisturbed run.
        can_succeed: the undisturbed run has no failure. Some scenarios have a guest that the run must leave out.
        stops: every way to stop the run.
    """

    def __init__(self, scenario: Scenario, directory: Path) -> None:
        self.scenario, self._directory = scenario, directory
        self.goal = scenario.make_stage(directory / "undisturbed")
        self.start = deepcopy(self.goal.world)
        process, ended_at = self.goal.process("operator"), dict[str, int]()

        def note_end(event: RunEvent) -> None:
            if event.step and event.phase == "done" and not event.check_only:
                ended_at[event.step] = process.kill_points_passed

        plan = scenario.plan(self.goal)
        state = self._run(process, plan, note_end).state
        assert state in (RunState.DONE, RunState.PARTLY)
        self.can_succeed = state is RunState.DONE
        self.goal.advance_time(SETTLING_SECONDS)
        self.stops = stops_of(plan, ended_at)
        effects = oracle.Effects(self.start, self.goal.world, native_commands(self.goal))
        self.accepted_overwrites = set(oracle.overwriting_jobs(effects))

    def _run(self, process: Any, plan: Any, on_event: Any) -> RunReport:
        context = replace(_run_context(process, self.scenario.secret), on_event=on_event)
        return runs.start(plan, context, RUN, confirmed=plan.report.confirmation)

    def new_stage(self) -> Stage:
        """Return the cluster before the run."""
        shutil.rmtree(self._directory / "cluster", ignore_errors=True)
        stage = self.scenario.make_stage(self._directory / "cluster")
        log_tasks(stage)
        return stage

    def stopped(self, stop: Stop) -> SavedStage:
        """Return the cluster a few minutes after the run has stopped."""
        stage = self.new_stage()
        process, plan = stage.process("operator"), self.scenario.plan(stage)

        def kill(event: RunEvent) -> None:
            if stop.killed and (event.step, event.phase) == (stop.step, "done"):
                process.die()

        with suppress(Killed):
            self._run(process, plan if stop.killed else with_failing_commands(plan, stop.step, stop.command), kill)
        stage.advance_time(SETTLING_SECONDS)
        return SavedStage(stage, "stopped")

    def outcomes(self, stop: Stop, actions: Sequence[Action]) -> Iterator[tuple[Action, Ending, Outcome]]:
        """Play each ending after each action that applies.

        The journal decides which steps a command has. If it has none after one action, it has none after any.
        """
        stopped, endings = self.stopped(stop), list(Ending)
        for action in actions:
            if (cluster := self.changed(stopped, action)) is not None:
                for ending in tuple(endings):
                    outcome = cluster.play(ending)
                    if action is do_nothing and not outcome.had_steps and ending is not Ending.RESUME:
                        endings.remove(ending)
                    yield action, ending, outcome

    def changed(self, stopped: SavedStage, action: Action) -> ChangedCluster | None:
        """Return the cluster a day after *action*, or None if the action finds nothing to change."""
        stage = stopped.copy()
        old, fingerprint = oracle.settings(stage.world), stage.world.fingerprint
        person = Person(stage, self.start, self.goal)
        with person.at_own_risk():
            action(person)
            if action is not do_nothing and stage.world.fingerprint == fingerprint:
                return None
            person.wait(DAY)
        start, new, goal = (oracle.settings(world) for world in (self.start, stage.world, self.goal.world))
        keys = {*old, *new}
        set_back = {
            key: old.get(key) for key in keys if goal.get(key) == old.get(key) not in (new.get(key), start.get(key))
        }
        saved, is_untouched = SavedStage(stage, "changed"), action is do_nothing
        doomed = frozenset(() if is_untouched else let_proxmox_work(saved.copy()))
        return ChangedCluster(self, saved, person.ledger, set_back, is_untouched, doomed)


@dataclass(frozen=True)
class Outcome:
    """The result of one case.

    Attributes:
        faults: the promises that were broken.
        had_steps: whether a command has evaluated a step or needed a confirmation.
    """

    faults: list[str]
    transcript: str
    had_steps: bool


def expect_no_faults(outcomes: Mapping[str, Outcome]) -> None:
    """Fail with the name, the faults and the transcript of each case that has a fault."""
    failures = [
        f"{name}: {'; '.join(case.faults)}\n{case.transcript}" for name, case in outcomes.items() if case.faults
    ]
    assert outcomes
    assert not failures, "\n\n".join(failures)


@dataclass(frozen=True)
class ChangedCluster:
    """A cluster a day after a manual action.

    Attributes:
        set_back: the lasting values that the run had set, and that the person has changed again.
        doomed: the invariants that the person's action breaks even if the run is never continued.
    """

    sweep: Sweep
    saved: SavedStage
    ledger: Ledger
    set_back: dict[str, object]
    is_untouched: bool
    doomed: frozenset[str]

    def play(self, ending: Ending) -> Outcome:
        """Return to the run with *ending*, and follow the advice."""
        with pytest.MonkeyPatch.context() as monkeypatch:
            # This stands for --off, because the probes of a node that is down run in real time.
            monkeypatch.setattr(run_commands, "require_down", lambda *_arguments: None)
            session = _Session(self, Operator(self.saved.copy(), monkeypatch, confirms=False))
            session.operator.secret = self.sweep.scenario.secret
            monkeypatch.setattr(Settling, "evaluate", _reporting_long_waits(session))
            session.close_run(ending)
        session.violations += let_proxmox_work(session.operator.stage)
        session.faults += [violation for violation in session.violations if violation not in self.doomed]
        return Outcome(session.faults, "\n".join(session.operator.transcript), session.had_steps)


class Operator(StageOperator):
    """An operator whose waits take few polls, and who enters *secret* when a command asks for one."""

    secret = ""

    def context(self, *_args: object, **_options: object) -> RunContext:
        return _run_context(self.process, self.secret)


@dataclass
class _Session:
    """The commands of an operator who passes ``--yes``, and ``--confirm`` only after a command has demanded it."""

    cluster: ChangedCluster
    operator: StageOperator
    faults: list[str] = field(default_factory=list)
    violations: list[str] = field(default_factory=list)
    had_steps: bool = False

    def close_run(self, ending: Ending) -> None:
        """Return to the run with *ending*. If nodes are down and the advice fails, power them on and abort the run."""
        if self._follow_advice(ending, is_first=True):
            return
        stage = self.operator.stage
        down = [
            node.name for node in stage.world.nodelist if not is_up(node) and is_up(self.cluster.sweep.start[node.name])
        ]
        for name in down:
            power_on(stage, name)
        if not (down and self._follow_advice(Ending.CLEAN, is_first=False)):
            self.faults.append("the advice does not close the run")

    def _follow_advice(self, ending: Ending, *, is_first: bool) -> bool:
        """Type *ending*, and then each advised command once. Return whether the run is closed."""
        run = self._known_runs()[RUN]
        # A run that has changed nothing is closed as refused. Its command is repeated instead.
        # A step may also have succeeded despite a failed command.
        is_first &= run_state(run.entries) not in (RunState.REFUSED, RunState.DONE)
        must_succeed = is_first and self.cluster.is_untouched and not self._would_discard_new_data(ending)
        advice, typed = [str(ending)], set[str]()
        while advice and len(typed) < _MAX_COMMANDS:
            line = advice.pop(0)
            if line in typed:
                continue
            typed.add(line)
            demanded = self._type_and_confirm(line)
            if must_succeed and len(typed) == 1:
                self._expect_unattended_success(ending, demanded=demanded and not run.closed)
            if all(run.closed for run in self._known_runs().values()) and not self._holds_lease():
                return True
            advice[:0] = _advised_commands(self.operator.last)
        return False

    def _would_discard_new_data(self, ending: Ending) -> bool:
        """Return whether the rest of an undisturbed run discards what the running guests have written meanwhile."""
        stage = self.operator.stage
        remaining = remaining_commands(stage, self.cluster.sweep.goal) if ending is Ending.RESUME else []
        return any(oracle.lost_data(oracle.Effects(stage.world, stage.world, remaining), self.cluster.ledger))

    def _expect_unattended_success(self, ending: Ending, *, demanded: bool) -> None:
        if demanded:
            self.faults.append(
                "a confirmation was demanded, although no operator has acted and no new data is at stake"
            )
        last = self.operator.last
        has_failed = isinstance(last, PvefleetError) or (
            # node.restore advises the abort if its backup has not reached the node, because a journal has no secrets.
            isinstance(last, RunReport) and last.state is not RunState.DONE and last.next_command != Ending.CLEAN
        )
        # The new plan of a closed run is empty if only a guest's start has failed.
        has_nothing_to_retry = isinstance(last, Refused) and "has no command left to run" in last.message
        if ending is Ending.RESUME and self.cluster.sweep.can_succeed and has_failed and not has_nothing_to_retry:
            self.faults.append("the resume has failed, although no operator has acted")

    def _known_runs(self) -> dict[str, KnownRun]:
        """Return the runs in the workstation's own journal. Without nodes, they count as foreign."""
        known = journal_copies.read_runs(replace(self.operator.context(), nodes={}))
        return {run.header.id: run for run in (*known.runs, *known.foreign_runs)}

    def _holds_lease(self) -> bool:
        stage = self.operator.stage
        nodes = filter(is_up, stage.world.nodelist)
        return any((stage.root / "nodes" / node.name / "pvefleet" / "lease").exists() for node in nodes)

    def _type_and_confirm(self, line: str) -> bool:
        """Type *line*, and return whether it needed a new confirmation."""
        # The statement that a node is still off says nothing about data.
        statement = self.cluster.sweep.scenario.procedure.special_hosts.off_confirmation
        self._type(line, confirmed=False)
        if statement and _demanded_text(self.operator.last) == statement:
            self._type(f"{line} --confirm {shlex.quote(statement)}", confirmed=False)
        if text := _demanded_text(self.operator.last):
            self._type(f"{line} --confirm {shlex.quote(text)}", confirmed=True)
        return bool(text)

    def _type(self, line: str, *, confirmed: bool) -> None:
        """Run a command and record its harm."""
        stage, ledger = self.operator.stage, self.cluster.ledger
        before, first_command = deepcopy(stage.world), len(stage.commands_run)
        with collected_violations(stage) as violations:
            self.operator.type(line)
            stage.advance_time(SETTLING_SECONDS)
        self.violations += violations
        events = self.operator.process.events
        self.had_steps |= any(event.step for event in events) or "--confirm" in line
        effects = oracle.Effects(before, stage.world, native_commands(stage, first_command))
        self.faults += oracle.broken_locks(effects, ledger)
        if not confirmed:
            overwrites = set(oracle.overwriting_jobs(effects)) - self.cluster.sweep.accepted_overwrites
            self.faults += [
                *oracle.lost_data(effects, ledger),
                *oracle.disturbed_guests(effects, ledger),
                *self._repeated(effects),
            ]
            self.faults += [f"job {job} was enabled over unreplicated data on {node}" for job, node in overwrites]

    def _repeated(self, effects: oracle.Effects) -> Iterator[str]:
        """Yield each value that the person has set back, if a finished step has acted again and the value is back."""
        # The retry of a closed run is a new run with its own plan.
        acted = {event.step for event in self.operator.process.events if (event.run, event.phase) == (RUN, "intent")}
        old, new = oracle.settings(effects.before), oracle.settings(effects.after)
        restored = [key for key, value in self.cluster.set_back.items() if old.get(key) != new.get(key) == value]
        entries = self._known_runs()[RUN].entries if restored else ()
        # After an undo, a resume is meant to act again.
        if not restored or any(entry.goal not in (None, RunState.DONE) for entry in entries):
            return
        first_attempt = [entry for entry in entries if entry.epoch == 1]
        history = step_history(first_attempt)
        # The journal does not show that a killed step has had its effect, so that step may set the value again.
        if acted.isdisjoint(history.in_progress - {entry.step for entry in first_attempt if entry.phase == "stuck"}):
            for step in sorted(acted & history.ended):
                yield f"the finished step {step} has acted again, against a manual change: {min(restored)}"


def _reporting_long_waits(session: _Session) -> Callable[..., Verdict | None]:
    """Return a replacement for ``Settling.evaluate`` that records a fault if a long timeout expires."""
    evaluate = Settling.evaluate

    def evaluate_and_report(wait: Settling, *arguments: Any, **options: Any) -> Verdict | None:
        verdict = evaluate(wait, *arguments, **options)
        has_expired = verdict is not None and not (verdict.met or verdict.final)
        world = session.operator.stage.world
        is_at_rest = all(map(is_up, world.nodelist)) and not any(world.tasks.values()) and not _is_sending(world)
        if has_expired and wait.timeout > _LONG_TIMEOUT and is_at_rest:
            session.faults.append(f"{wait.step.id} has waited {wait.timeout:.0f} s in vain: {wait.why}")
        return verdict

    return evaluate_and_report


def _is_sending(world: Any) -> bool:
    """Return whether a ``zfs send`` runs outside a Proxmox VE task, as its hold on a snapshot shows."""
    return any(".send-" in str(node.overrides.get("zfs-references")) for node in world.nodelist)


def _demanded_text(result: Any) -> str:
    """Return the confirmation text that a refusal asks for; empty for any other result."""
    if not isinstance(result, Refused):
        return ""
    commands = "\n".join(step.command for step in result.advice)
    if found := re.search(r"--confirm ('[^']*'|\S+)", f"{commands}\n{result.hint}"):
        return shlex.split(found[1])[0]
    found = re.search(r"does not match the confirmation text '([^']*)'", result.message)
    return found[1] if found else ""


def _advised_commands(result: Any) -> list[str]:
    """Return the commands for a run that *result* prints, the suggested next command first."""
    commands = [getattr(result, "next_command", ""), *(step.command for step in getattr(result, "advice", ()))]
    return [re.sub(r" --(confirm|yes).*", "", command) for command in commands if command.startswith("fab run.")]
