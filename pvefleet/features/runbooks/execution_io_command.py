"""The I/O of a runbook's run: the real nodes, the operator's terminal, and pvefleet commands as child processes."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any

from pvefleet.cli.change import ChangeOptions
from pvefleet.cli.child_commands import ChildCommands
from pvefleet.cli.fleet import Fleet
from pvefleet.cli.stored_run import stored_procedure
from pvefleet.core import failure_reason
from pvefleet.core.command_ids import command_id, is_run_of_command
from pvefleet.core.errors import ExitCode, NodeError, Refused, Unreachable
from pvefleet.core.finding import Severity
from pvefleet.core.formatting import listed
from pvefleet.core.node import Node
from pvefleet.core.remote_files import run_command_line
from pvefleet.core.task_traits import traits_of
from pvefleet.engine.acceptance import SLOW_SOURCE_CODES
from pvefleet.engine.guard import SET_ENVIRONMENT
from pvefleet.engine.journal import awaiting, run_state
from pvefleet.engine.journal_copies import KnownRun, read_runs
from pvefleet.engine.logbook import Logbook
from pvefleet.engine.reports.runs import CLOSED, RunEvent, RunState
from pvefleet.engine.run_context import RunContext
from pvefleet.engine.state_machine import Phase
from pvefleet.facts.observation import Unread
from pvefleet.features.runbooks import run_view
from pvefleet.features.runbooks.execution import StepOutcome, UnmetCondition
from pvefleet.features.runbooks.filled import Condition, FilledRunbook, FilledStep, split_cluster_option
from pvefleet.features.runbooks.plain_text import strip_markup
from pvefleet.features.runbooks.protection import protects_data
from pvefleet.features.runbooks.questions import is_met, sections_for
from pvefleet.features.runbooks.run_report import runs_of_commands
from pvefleet.features.runbooks.view import command_line
from pvefleet.model.cluster import Cluster

_TEST_SECONDS = 30.0
_STORAGE_TEST_SECONDS = 180.0
"""``pvesm status`` waits for every dead storage in turn: 10 s for NFS, and 60 s for CephFS."""
_MIN_POLL_INTERVAL = 1.0
_TIMEOUT_STATUS = 124
"""An exit status from this value up means that the test was stopped or not found, so its result is unknown."""
_FINDING_CODES = (ExitCode.WARNING, ExitCode.CRITICAL)
"""With these exit codes, a report describes the cluster. A change has failed."""
_NOT_STARTED_CODES = (ExitCode.USAGE, ExitCode.REFUSED, ExitCode.NO_NODE_READ)


def first_unmet_condition(
    fleet: Fleet, context: RunContext, conditions: Sequence[Condition], responded: set[str] | None = None
) -> UnmetCondition | None:
    """Test the conditions once, on all of their nodes in parallel. Add the nodes that respond to *responded*."""
    cluster = _poll(fleet, context, conditions)

    def test(node: Node) -> UnmetCondition | None:
        own = (condition for condition in conditions if condition.test.node == node.name)
        results = (_ask_model(cluster, each) if each.question else _run_test(node, each) for each in own)
        return next(filter(None, results), None)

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


def _poll(fleet: Fleet, context: RunContext, conditions: Sequence[Condition]) -> Cluster:
    """Poll only the nodes to which *conditions* put a question. A dead node would delay every test."""
    names = {condition.test.node for condition in conditions if condition.question}
    entries = tuple(entry for entry in fleet.entries if entry.name in names)
    subset = replace(fleet, entries=entries, nodes=tuple(context.nodes[entry.name] for entry in entries))
    return subset.facts(*sections_for(conditions)) if entries else Cluster(fleet.cluster, "", ())


def _ask_model(cluster: Cluster, condition: Condition) -> UnmetCondition | None:
    if error := cluster.node(condition.test.node).error:
        raise error
    try:
        return None if is_met(condition, cluster) else UnmetCondition(strip_markup(condition.words))
    except Unread as unread:
        return UnmetCondition(strip_markup(condition.words), unread.message)


def _run_test(node: Node, condition: Condition) -> UnmetCondition | None:
    result = run_command_line(node, SET_ENVIRONMENT + condition.test.line, timeout=_timeout(condition))
    if result.exit >= _TIMEOUT_STATUS:
        reason = failure_reason.last_message(result.error_text.splitlines()) or f"exit status {result.exit}"
        return UnmetCondition(strip_markup(condition.words), reason)
    return UnmetCondition(strip_markup(condition.words)) if result.exit else None


def _timeout(condition: Condition) -> float:
    return _STORAGE_TEST_SECONDS if "pvesm " in condition.test.line else _TEST_SECONDS


@dataclass
class ClusterIO:
    """The :class:`.RunbookIO` of one attempt at a run on a real cluster.

    Attributes:
        known_runs: the runs that were known when the attempt began, newest first.
        offered_confirmation: the confirmation text of a plan that this attempt has shown, if it is safe to suggest.
    """

    fleet: Fleet
    commands: ChildCommands
    logbook: Logbook
    filled: FilledRunbook
    options: ChangeOptions
    known_runs: Sequence[KnownRun]
    offered_confirmation: str = ""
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
        return self.logbook.context.owner

    @property
    def pause_requested(self) -> bool:
        return self.logbook.pause_requested

    @property
    def is_approved_in_advance(self) -> bool:
        return self.options.yes

    def print_event(self, event: str, step: FilledStep | None = None, **fields: Any) -> None:
        """Print a progress event."""
        about: dict[str, Any] = (
            {"step": step.id, "title": strip_markup(step.title), "number": int(step.id)} if step else {}
        )
        at, count = self.fleet.environment.timestamp(), len(self.filled.steps)
        details = RunEvent(event, self.logbook.header.id, at, count=count, **about, **fields)
        run_view.print_progress(details, self.options.as_json, introduced=step is self._shown)

    def record(self, step: FilledStep, phase: str, why: str = "") -> None:
        entry = self.logbook.note(step.id, phase, why)
        if phase != Phase.RESULT:
            self.print_event("step", step, phase=str(phase), why=entry.reason)

    def show_step(self, step: FilledStep) -> None:
        self._shown = step
        run_view.print_current_step(step, self.filled)

    def wait_for_conditions(
        self, step: FilledStep, conditions: Sequence[Condition], seconds: float
    ) -> UnmetCondition | None:
        time, last_reason, responded = self.fleet.environment, "", set[str]()
        context, end = self.logbook.context, time.monotonic() + seconds
        while (unmet := first_unmet_condition(self.fleet, context, conditions, responded)) and time.monotonic() < end:
            if last_reason != (last_reason := unmet.reason if unmet.test_error else f"until {unmet.description}"):
                self.print_event("waiting", step, why=last_reason, left=end - time.monotonic())
            time.pause(max(_MIN_POLL_INTERVAL, self.fleet.policy.poll_seconds))
        self.logbook.unresponsive -= responded
        return unmet

    def ask_decision(self, question: str) -> bool | None:
        """Ask the operator a yes/no question. Return None if there is no answer; ``--yes`` does not answer it."""
        return run_view.ask_decision(question, self.filled.language) if self.fleet.environment.interactive else None

    def ask_step_done(self, step: FilledStep) -> bool:  # noqa: ARG002
        return self.fleet.environment.interactive and run_view.ask_step_done(self.filled.language)

    def ask_approval(self, step: FilledStep) -> bool:
        return self.fleet.environment.interactive and run_view.ask_approval(step, self.filled.language)

    def run_command(self, step: FilledStep, number: int, confirm: str) -> StepOutcome:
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

    def command_id(self, step: FilledStep, number: int) -> str:
        return command_id(self.logbook.header.id, step.id, number)

    def has_run(self, step: FilledStep, number: int) -> bool | None:
        states = [run_state(run.entries) for run in self._runs_of(step, number)]
        if states and (states[0] is RunState.DONE or states[0] not in CLOSED):
            return True
        cluster, arguments = split_cluster_option(step.pvefleet[number])
        acts_only_in_runs = bool(traits_of(arguments[0]).procedures) and not cluster
        return False if acts_only_in_runs and all(state is RunState.REFUSED for state in states) else None

    def _runs_of(self, step: FilledStep, number: int) -> list[KnownRun]:
        """Return the runs that earlier attempts at a command have started, newest first.

        The journals of another cluster are not read. Its own lease and pre-checks refuse a repeated command.
        """
        own_id = self.command_id(step, number)
        return [run for run in self.known_runs if is_run_of_command(run.header.id, own_id)]

    def blocking_run(self) -> str:
        """Return the ID of an open run that holds the lease and that this runbook did not start, or an empty string."""
        nodes = self.logbook.context.nodes
        responsive = {name: node for name, node in nodes.items() if name not in self.logbook.unresponsive}
        known = read_runs(replace(self.logbook.context, nodes=responsive))
        own = {run.header.id for run in runs_of_commands(self.logbook.header, known.runs)}
        holders = {lease.run for lease in known.leases} - own
        return next((run.header.id for run in known.runs if not run.closed and run.header.id in holders), "")

    def why_not_in_effect(self, step: FilledStep, number: int) -> str:
        """Plan a command that protects data. Its effect is in place if the plan has nothing to do."""
        cluster, arguments = split_cluster_option(step.pvefleet[number])
        plan, line = self._plan(cluster, arguments), command_line(step.pvefleet[number])
        if obstacle := _obstacle(plan):
            return f"could not verify the effect of {line}: {obstacle}"
        return f"the data is not protected: {line} still has changes to make" if plan["steps"] else ""

    def _plan(self, cluster: Sequence[str], arguments: Sequence[str]) -> Mapping[str, Any]:
        commands = replace(self.commands, options=(*self.commands.options, *cluster))
        return commands.run_json(self.fleet, (arguments[0], "--plan", *arguments[1:]))

    def _run_pvefleet(self, step: FilledStep, number: int, confirm: str) -> StepOutcome:
        _, arguments = split_cluster_option(step.pvefleet[number])
        task, runs = arguments[0], self._runs_of(step, number)
        is_finished = bool(runs) and run_state(runs[0].entries) is RunState.DONE and _is_whole_command(runs[0], task)
        if open_run := next((run for run in runs if not run.closed), None):
            outcome = self._start(step, number, ("run.resume", open_run.header.id), confirm, open_run)
            if outcome.phase != Phase.DONE or _is_whole_command(open_run, task):
                return outcome
            confirm = ""
        elif is_finished and not protects_data(arguments):
            # The command's run has finished, although the process that started the command did not record that.
            return StepOutcome(Phase.DONE)
        slow_sources = [text for text in self.options.accept if text.startswith(SLOW_SOURCE_CODES)]
        accepts = [f"--accept={text}" for text in slow_sources if "accept" in self.commands.parse(arguments)]
        outcome = self._start(step, number, (task, *accepts, *arguments[1:]), confirm)
        if outcome.phase == Phase.DONE and traits_of(task).pins_host_keys and self.fleet.inventory is not None:
            self._reconnect()
        return outcome

    def _start(
        self, step: FilledStep, number: int, arguments: Sequence[str], confirm: str, resumed: KnownRun | None = None
    ) -> StepOutcome:
        """Run a child process with *arguments* for the step's command at index *number*."""
        cluster, _ = split_cluster_option(step.pvefleet[number])
        task_options, line = self.commands.parse(arguments), command_line((*cluster, *arguments))
        consent = ["--yes"] if self.options.yes and "yes" in task_options and not task_options["yes"] else []
        if confirm and "confirm" in task_options and not task_options["confirm"]:
            consent.append(f"--confirm={confirm}")
        run_view.print_command(line)
        commands = replace(
            self.commands, options=(*self.commands.options, *cluster), command_id=self.command_id(step, number)
        )
        code = commands.run(self.fleet, (arguments[0], *consent, *arguments[1:]))
        if code == ExitCode.INTERRUPTED:
            raise KeyboardInterrupt
        is_change = getattr(self.commands.tasks[arguments[0]], "changes", False)
        if code == ExitCode.OK or (code in _FINDING_CODES and not is_change):
            return StepOutcome(Phase.DONE)
        reason = f"{line} failed with exit code {code}"
        if code == ExitCode.REFUSED and "confirm" in task_options and not self.fleet.environment.interactive:
            # The refusal may only be for lack of the confirmation text, which the plan names.
            plan = self._plan(cluster, arguments) if "plan" in task_options else {"exit_code": ExitCode.OK}
            if obstacle := _obstacle(plan):
                return StepOutcome(Phase.REFUSED, f"{reason}; a new plan failed: {obstacle}")
            text = str(plan.get("confirmation") or "")
            if not text and resumed and not resumed.is_runbook:
                text = stored_procedure(resumed).special_hosts.off_confirmation
            if text not in ("", confirm):
                self._show_what_is_confirmed(plan, text)
                return StepOutcome(Phase.PAUSED, awaiting(text))
        return StepOutcome(Phase.REFUSED if code in _NOT_STARTED_CODES else Phase.STUCK, reason)

    def _show_what_is_confirmed(self, plan: Mapping[str, Any], text: str) -> None:
        """Print the impact of the plan that *text* confirms, which may differ from the plan that the command showed."""
        run_view.print_plan_impact(plan.get("impact", ()))
        findings = plan.get("findings", ())
        # To override a critical finding, as by powering off a healthy node, must be a deliberate choice.
        if all(finding["severity"] != Severity.CRITICAL for finding in findings):
            self.offered_confirmation = text


def _is_whole_command(run: KnownRun, task: str) -> bool:
    """Check whether *run* does all the work of *task*. A wizard instead starts runs of several other tasks."""
    return run.header.procedure in (task, *traits_of(task).procedures)


def _obstacle(plan: Mapping[str, Any]) -> str:
    """Return why the JSON document *plan* is not a plan that can run, or an empty string."""
    if obstacle := plan.get("error") or listed(plan.get("refusals", ())):
        return str(obstacle)
    return "" if plan.get("exit_code") == ExitCode.OK else f"exit code {plan.get('exit_code')}"
