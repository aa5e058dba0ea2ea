"""The I/O of a runbook's run: the real nodes, the operator's terminal, and pvefleet commands as child processes."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from typing import Any

from pvefleet.app.change import ChangeOptions
from pvefleet.app.child_commands import ChildCommands
from pvefleet.app.stored_run import stored_procedure
from pvefleet.cluster.runs.report import RunEvent, RunState
from pvefleet.core import failure_reason
from pvefleet.core.errors import ExitCode, NodeError, Refused, Unreachable
from pvefleet.core.formatting import listed
from pvefleet.core.node import Node
from pvefleet.core.task_traits import traits_of
from pvefleet.engine.acceptance import SLOW_SOURCE_CODES
from pvefleet.engine.guard import SET_ENVIRONMENT
from pvefleet.engine.journal import TAKEN, awaiting, run_state
from pvefleet.engine.journal_copies import KnownRun
from pvefleet.engine.logbook import Logbook
from pvefleet.engine.run_context import RunContext
from pvefleet.engine.state_machine import Phase
from pvefleet.fleet.fleet import Fleet
from pvefleet.runbooks import run_view
from pvefleet.runbooks.execution import StepOutcome, UnmetCondition
from pvefleet.runbooks.filled import Condition, FilledRunbook, FilledStep, split_cluster_option
from pvefleet.runbooks.plain_text import strip_markup
from pvefleet.runbooks.view import command_line

_TEST_SECONDS = 30.0
_STORAGE_TEST_SECONDS = 180.0
"""``pvesm status`` waits for every dead storage in turn: 10 s for NFS, and 60 s for CephFS."""
_MIN_POLL_INTERVAL = 1.0
_TIMEOUT_STATUS = 124
"""An exit status from this value up means that the test was stopped or not found, so its result is unknown."""
_SUCCESS_CODES = (ExitCode.OK, ExitCode.WARNING, ExitCode.CRITICAL)
"""Exit codes of a successful command. WARNING and CRITICAL describe the cluster, not the command."""
_NOT_STARTED_CODES = (ExitCode.USAGE, ExitCode.REFUSED, ExitCode.NO_NODE_READ)


def first_unmet_condition(
    context: RunContext, conditions: Sequence[Condition], responded: set[str] | None = None
) -> UnmetCondition | None:
    """Test the conditions once, on all of their nodes in parallel. Add the nodes that respond to *responded*."""

    def test(node: Node) -> UnmetCondition | None:
        for condition in (condition for condition in conditions if condition.test.node == node.name):
            result = node.run(("/bin/sh", "-c", SET_ENVIRONMENT + condition.test.line), timeout=_timeout(condition))
            if result.exit >= _TIMEOUT_STATUS:
                reason = failure_reason.last_message(result.error_text.splitlines()) or f"exit status {result.exit}"
                return UnmetCondition(strip_markup(condition.words), reason)
            if result.exit:
                return UnmetCondition(strip_markup(condition.words))
        return None

    nodes = [context.nodes[name] for name in dict.fromkeys(condition.test.node for condition in conditions)]
    failures = []
    for outcome in context.on_nodes(test, nodes, sum(map(_timeout, conditions))) if nodes else ():
        if outcome.error:
            description = next(
                strip_markup(condition.words) for condition in conditions if condition.test.node == outcome.node
            )
            failures.append(UnmetCondition(description, outcome.error.message))
        else:
            failures += [outcome.value] if outcome.value else []
            if responded is not None:
                responded.add(outcome.node)
    return min(failures, key=lambda unmet: bool(unmet.test_error), default=None)


def _timeout(condition: Condition) -> float:
    return _STORAGE_TEST_SECONDS if "pvesm " in condition.test.line else _TEST_SECONDS


@dataclass
class ClusterIO:
    """The real surroundings of one attempt at a run.

    *known_runs* are the runs that were known when the attempt began.
    """

    fleet: Fleet
    commands: ChildCommands
    logbook: Logbook
    filled: FilledRunbook
    options: ChangeOptions
    known_runs: Sequence[KnownRun]
    _shown: FilledStep | None = None
    _own_connections: list[Node] = field(default_factory=list)

    def close(self) -> None:
        """Close the connections that this attempt has opened."""
        while self._own_connections:
            self._own_connections.pop().close()

    def _reconnect(self) -> None:
        """Replace the connections by new ones, and try the unresponsive nodes again."""
        self.close()
        entries = (entry for entry in self.fleet.entries if entry.name != self.fleet.origin_node)
        self._own_connections = [self.fleet.connect_again(entry) for entry in entries]
        nodes = {**self.logbook.context.nodes, **{node.name: node for node in self._own_connections}}
        self.logbook.context = replace(self.logbook.context, nodes=nodes)
        self.logbook.unresponsive.clear()

    @property
    def operator(self) -> str:
        """The operator's identity, as recorded in the journal."""
        return self.logbook.context.owner

    @property
    def pause_requested(self) -> bool:
        """Whether a pause of the run has been requested."""
        return self.logbook.pause_requested

    def print_event(self, event: str, step: FilledStep | None = None, **fields: Any) -> None:
        """Print a progress event."""
        about: dict[str, Any] = (
            {"step": step.id, "title": strip_markup(step.title), "number": int(step.id)} if step else {}
        )
        at, count = self.fleet.environment.timestamp(), len(self.filled.steps)
        details = RunEvent(event, self.logbook.header.id, at, count=count, **about, **fields)
        run_view.print_progress(details, self.options.as_json, introduced=step is self._shown)

    def record(self, step: FilledStep, phase: str, why: str = "") -> None:
        """Record a phase of *step* in the journal, and print it."""
        entry = self.logbook.note(step.id, phase, why)
        if phase != Phase.RESULT:
            self.print_event("step", step, phase=str(phase), why=entry.reason)

    def show_step(self, step: FilledStep) -> None:
        """Show the operator the step that is about to run."""
        self._shown = step
        run_view.print_current_step(step, self.filled)

    def wait_for_conditions(
        self, step: FilledStep, conditions: Sequence[Condition], seconds: float
    ) -> UnmetCondition | None:
        """Wait up to *seconds* for the conditions. Return None once all are met, or else the first unmet condition."""
        time, last_reason, responded = self.fleet.environment, "", set[str]()
        end = time.monotonic() + seconds
        while (unmet := first_unmet_condition(self.logbook.context, conditions, responded)) and time.monotonic() < end:
            if last_reason != (last_reason := unmet.reason if unmet.test_error else f"until {unmet.description}"):
                self.print_event("waiting", step, why=last_reason, left=end - time.monotonic())
            time.pause(max(_MIN_POLL_INTERVAL, self.fleet.policy.poll_seconds))
        self.logbook.unresponsive -= responded
        return unmet

    def ask_decision(self, question: str) -> bool | None:
        """Ask the operator a yes/no question. Return None if there is no answer; ``--yes`` does not answer it."""
        return run_view.ask_decision(question, self.filled.language) if self.fleet.environment.interactive else None

    def ask_step_done(self, step: FilledStep) -> bool:  # noqa: ARG002
        """Return whether the operator confirms that the manual step is done."""
        return self.fleet.environment.interactive and run_view.ask_step_done(self.filled.language)

    def ask_approval(self, step: FilledStep) -> bool:
        """Return whether the operator approves the native commands of *step*."""
        asked = self.fleet.environment.interactive and not self.options.yes
        return run_view.ask_approval(step, self.filled.language) if asked else self.options.yes

    def run_command(self, step: FilledStep, number: int, confirm: str) -> StepOutcome:
        """Run the pvefleet command at index *number*, or the native command if the step has no pvefleet commands."""
        return self._run_pvefleet(step, number, confirm) if step.pvefleet else self._run_native(step, number)

    def _run_native(self, step: FilledStep, number: int) -> StepOutcome:
        command = step.native[number]
        run_view.print_command(str(command))
        try:
            status, output = self.logbook.run(
                command.node, command.line, name=f"{step.id}-{number}", seconds=step.within
            )
        except (Refused, Unreachable) as error:
            return StepOutcome(Phase.REFUSED, error.message)
        except NodeError as error:
            # The last command may cut the connection. The after conditions must then show that the step is done.
            verifiable = step.after and number == len(step.native) - 1
            unknown = f"the outcome of the command is unknown: {error.message}"
            return StepOutcome(Phase.DONE) if verifiable else StepOutcome(Phase.STUCK, unknown)
        run_view.print_output(output)
        if status:
            reason = "timed out" if status == _TIMEOUT_STATUS else failure_reason.failure_reason(output) or "failed"
            return StepOutcome(Phase.STUCK, f"{command}: {reason} (exit status {status})")
        return StepOutcome(Phase.DONE)

    def _run_pvefleet(self, step: FilledStep, number: int, confirm: str) -> StepOutcome:
        cluster, arguments = split_cluster_option(step.pvefleet[number])
        # The journals of another cluster are not read. Its own lease and pre-checks refuse a repeated command.
        task, started = arguments[0], [] if cluster else self._runs_started_by(step)
        done = sum(run.header.procedure == task and run_state(run.entries) is RunState.DONE for run in started)
        if done > sum(command[0] == task for command in step.pvefleet[:number]):
            # The command's own run has finished, although the process that started it did not record that.
            return StepOutcome(Phase.DONE)
        if open_run := next((run for run in started if not run.closed), None):
            arguments = ("run.resume", open_run.header.id)
            self.known_runs = [run for run in self.known_runs if run.header.id != open_run.header.id]
        task_options = self.commands.parse(arguments)
        extra_options = ["--yes"] if self.options.yes and "yes" in task_options and not task_options["yes"] else []
        extra_options += (
            [f"--confirm={confirm}"] if confirm and "confirm" in task_options and not task_options["confirm"] else []
        )
        slow_sources = [text for text in self.options.accept if text.startswith(SLOW_SOURCE_CODES)]
        accepts = [f"--accept={text}" for text in slow_sources if "accept" in task_options and arguments[0] == task]
        arguments = (arguments[0], *accepts, *arguments[1:])
        run_view.print_command(command_line((*cluster, *arguments)))
        commands = replace(self.commands, options=(*self.commands.options, *cluster))
        code = commands.run(self.fleet, (arguments[0], *extra_options, *arguments[1:]))
        if code == ExitCode.INTERRUPTED:
            raise KeyboardInterrupt
        if code in _SUCCESS_CODES:
            if traits_of(task).pins_host_keys and self.fleet.inventory is not None:
                self._reconnect()
            return StepOutcome(Phase.DONE)
        reason = f"{command_line((*cluster, *arguments))} failed with exit code {code}"
        if code == ExitCode.REFUSED and "confirm" in task_options and not self.fleet.environment.interactive:
            text = stored_procedure(open_run).special_hosts.off_confirmation if open_run else ""
            if "plan" in task_options:
                plan = commands.run_json(self.fleet, (arguments[0], "--plan", *arguments[1:]))
                text = str(plan.get("confirmation") or "") if plan.get("exit_code") == ExitCode.OK else ""
                # The operator does not see this plan, which may fail for a reason that the command did not have.
                if obstacle := plan.get("error") or listed(plan.get("refusals", ())):
                    reason += f"; a new plan failed: {obstacle}"
            if text not in ("", confirm):
                return StepOutcome(Phase.PAUSED, awaiting(text))
        return StepOutcome(Phase.REFUSED if code in _NOT_STARTED_CODES else Phase.STUCK, reason)

    def _runs_started_by(self, step: FilledStep) -> list[KnownRun]:
        """Return the runs that earlier attempts at *step* started: by the attempt's owner, while the step ran."""
        runs, owner, since = list[KnownRun](), "", ""
        for entry in self.logbook.entries:
            attempt_ended = entry.phase == TAKEN or (
                entry.step == step.id and entry.phase not in (Phase.INTENT, Phase.RESULT)
            )
            if since and attempt_ended:
                owner_runs = (run for run in self.known_runs if not run.is_runbook and run.header.owner == owner)
                runs += [run for run in owner_runs if since <= run.header.started <= entry.at and run not in runs]
                since = ""
            if entry.phase == TAKEN:
                owner = entry.owner
            elif (entry.step, entry.phase) == (step.id, Phase.INTENT):
                since = entry.at
        return runs
