"""The I/O of a runbook's run: the real nodes, the operator's terminal, and pvefleet commands as child processes."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

from pvefleet.app.change import ChangeOptions
from pvefleet.app.own_commands import OwnCommands
from pvefleet.cluster.run import RunEvent, RunState
from pvefleet.core import failure_words
from pvefleet.core.errors import ExitCode, NodeError, Refused, Unreachable
from pvefleet.core.node import Node
from pvefleet.engine.acceptance import SLOW_SOURCE_CODES
from pvefleet.engine.copies import KnownRun
from pvefleet.engine.drive import Phase
from pvefleet.engine.guard import LANGUAGE
from pvefleet.engine.journal import TAKEN, awaiting, state
from pvefleet.engine.logbook import Logbook
from pvefleet.engine.run_context import RunContext
from pvefleet.fleet.fleet import Fleet
from pvefleet.runbooks import run_view
from pvefleet.runbooks.filled import Condition, Filled, FilledStep
from pvefleet.runbooks.following import Outcome, Unmet
from pvefleet.runbooks.plain_text import plain
from pvefleet.runbooks.view import command_line

_TEST_SECONDS = 30.0
_PAUSE = 1.0
_NO_ANSWER = 124
"""An exit status from this value up means that the test was stopped or not found, so its result is unknown."""
_WELL = (ExitCode.OK, ExitCode.WARNING, ExitCode.CRITICAL)
"""Exit codes of a successful command. WARNING and CRITICAL describe the cluster, not the command."""
_NOT_BEGUN = (ExitCode.USAGE, ExitCode.REFUSED, ExitCode.NO_NODE_READ)


def first_unmet(site: RunContext, conditions: Sequence[Condition], heard: set[str] | None = None) -> Unmet | None:
    """Test the conditions once, on all of their nodes in parallel. Add the nodes that respond to *heard*."""

    def test(node: Node) -> Unmet | None:
        for condition in (condition for condition in conditions if condition.test.node == node.name):
            result = node.run(("/bin/sh", "-c", LANGUAGE + condition.test.line), timeout=_TEST_SECONDS)
            if result.exit >= _NO_ANSWER:
                reason = failure_words.last_words(result.error_text.splitlines()) or f"exit {result.exit}"
                return Unmet(plain(condition.words), reason)
            if result.exit:
                return Unmet(plain(condition.words))
        return None

    nodes = [site.nodes[name] for name in dict.fromkeys(condition.test.node for condition in conditions)]
    failures = []
    for outcome in site.on_nodes(test, nodes, _TEST_SECONDS * len(conditions)) if nodes else ():
        if outcome.error:
            description = next(
                plain(condition.words) for condition in conditions if condition.test.node == outcome.node
            )
            failures.append(Unmet(description, outcome.error.message))
        else:
            failures += [outcome.value] if outcome.value else []
            if heard is not None:
                heard.add(outcome.node)
    return min(failures, key=lambda unmet: bool(unmet.unseen), default=None)


@dataclass
class AtWork:
    """The real surroundings of one attempt at a run. *others* are the runs that were known when the attempt began."""

    fleet: Fleet
    commands: OwnCommands
    logbook: Logbook
    filled: Filled
    options: ChangeOptions
    others: Sequence[KnownRun]
    _shown: FilledStep | None = None

    @property
    def who(self) -> str:
        """The operator's identity, as recorded in the journal."""
        return self.logbook.site.owner

    @property
    def pause_asked(self) -> bool:
        """Whether a pause of the run has been requested."""
        return self.logbook.pause_asked

    def tell(self, event: str, step: FilledStep | None = None, **fields: Any) -> None:
        """Print a progress event."""
        about: dict[str, Any] = {"step": step.id, "title": plain(step.title), "number": int(step.id)} if step else {}
        at, count = self.fleet.environment.timestamp(), len(self.filled.steps)
        details = RunEvent(event, self.logbook.header.id, at, count=count, **about, **fields)
        run_view.tell(details, self.options.as_json, introduced=step is self._shown)

    def note(self, step: FilledStep, phase: str, why: str = "") -> None:
        """Record a phase of *step* in the journal, and print it."""
        entry = self.logbook.note(step.id, phase, why)
        if phase != Phase.RESULT:
            self.tell("step", step, phase=str(phase), why=entry.reason)

    def show(self, step: FilledStep) -> None:
        """Show the operator the step that is about to run."""
        self._shown = step
        run_view.show(step, self.filled)

    def unmet(self, step: FilledStep, conditions: Sequence[Condition], seconds: float) -> Unmet | None:
        """Wait up to *seconds* for the conditions. Return None once all are met, or else the first unmet condition."""
        time, last_reason, responded = self.fleet.environment, "", set[str]()
        end = time.monotonic() + seconds
        while (unmet := first_unmet(self.logbook.site, conditions, responded)) and time.monotonic() < end:
            if last_reason != (last_reason := unmet.why if unmet.unseen else f"until {unmet.words}"):
                self.tell("waiting", step, why=last_reason, left=end - time.monotonic())
            time.pause(max(_PAUSE, self.fleet.policy.poll_seconds))
        self.logbook.silent -= responded
        return unmet

    def decide(self, question: str) -> bool | None:
        """Ask the operator a yes/no question. Return None if there is no answer; ``--yes`` does not answer it."""
        return run_view.decide(question, self.filled.language) if self.fleet.environment.interactive else None

    def tick(self, step: FilledStep) -> bool:  # noqa: ARG002
        """Return whether the operator confirms that the manual step is done."""
        return self.fleet.environment.interactive and run_view.tick(self.filled.language)

    def agreed(self, step: FilledStep) -> bool:
        """Return whether the operator approves the native commands of *step*."""
        asked = self.fleet.environment.interactive and not self.options.yes
        return run_view.agreed(step, self.filled.language) if asked else self.options.yes

    def give(self, step: FilledStep, number: int, confirm: str) -> Outcome:
        """Run the pvefleet command at index *number*, or the native command if the step has no pvefleet commands."""
        return self._ours(step, number, confirm) if step.ours else self._native(step, number)

    def _native(self, step: FilledStep, number: int) -> Outcome:
        command = step.native[number]
        run_view.typed(str(command))
        try:
            status, output = self.logbook.run(
                command.node, command.line, name=f"{step.id}-{number}", seconds=step.within
            )
        except (Refused, Unreachable) as error:
            return Outcome(Phase.REFUSED, error.message)
        except NodeError as error:
            # The last command may cut the connection. The after conditions must then show that the step is done.
            verifiable = step.after and number == len(step.native) - 1
            unknown = f"the outcome of the command is unknown: {error.message}"
            return Outcome(Phase.DONE) if verifiable else Outcome(Phase.STUCK, unknown)
        run_view.printed(output)
        if status:
            reason = "timed out" if status == _NO_ANSWER else failure_words.reason(output) or "failed"
            return Outcome(Phase.STUCK, f"{command}: {reason} (exit {status})")
        return Outcome(Phase.DONE)

    def _ours(self, step: FilledStep, number: int, confirm: str) -> Outcome:
        arguments, begun = step.ours[number], self._begun_by(step)
        task = arguments[0]
        done = sum(run.header.procedure == task and state(run.entries) is RunState.DONE for run in begun)
        if done > sum(command[0] == task for command in step.ours[:number]):
            # The command's own run has finished, although the process that started it did not record that.
            return Outcome(Phase.DONE)
        if open_run := next((run.header.id for run in begun if not run.closed), ""):
            arguments, self.others = ("run.resume", open_run), [run for run in self.others if run.header.id != open_run]
        task_options = self.commands.read(arguments)
        extra_options = ["--yes"] if self.options.yes and "yes" in task_options and not task_options["yes"] else []
        extra_options += (
            [f"--confirm={confirm}"] if confirm and "confirm" in task_options and not task_options["confirm"] else []
        )
        slow_sources = [text for text in self.options.accept if text.startswith(SLOW_SOURCE_CODES)]
        accepts = [f"--accept={text}" for text in slow_sources if "accept" in task_options and arguments[0] == task]
        arguments = (arguments[0], *accepts, *arguments[1:])
        run_view.typed(command_line(arguments))
        code = self.commands.run(self.fleet, (arguments[0], *extra_options, *arguments[1:]))
        if code == ExitCode.INTERRUPTED:
            raise KeyboardInterrupt
        if code in _WELL:
            return Outcome(Phase.DONE)
        if (
            code == ExitCode.REFUSED
            and {"plan", "confirm"} <= task_options.keys()
            and not self.fleet.environment.interactive
        ):
            plan = self.commands.ask(self.fleet, (arguments[0], "--plan", *arguments[1:]))
            if plan.get("exit_code") == ExitCode.OK and (text := plan.get("confirmation")) not in (None, "", confirm):
                return Outcome(Phase.PAUSED, awaiting(str(text)))
        phase = Phase.REFUSED if code in _NOT_BEGUN else Phase.STUCK
        return Outcome(phase, f"{command_line(arguments)} failed with exit code {code}")

    def _begun_by(self, step: FilledStep) -> list[KnownRun]:
        """Return the runs that earlier attempts at *step* started: by the attempt's owner, while the step ran."""
        runs, owner, since = list[KnownRun](), "", ""
        for entry in self.logbook.entries:
            attempt_ended = entry.phase == TAKEN or (
                entry.step == step.id and entry.phase not in (Phase.INTENT, Phase.RESULT)
            )
            if since and attempt_ended:
                owner_runs = (run for run in self.others if not run.of_runbook and run.header.owner == owner)
                runs += [run for run in owner_runs if since <= run.header.started <= entry.at and run not in runs]
                since = ""
            if entry.phase == TAKEN:
                owner = entry.owner
            elif (entry.step, entry.phase) == (step.id, Phase.INTENT):
                since = entry.at
        return runs
