"""Run the commands of steps: in order within one step, and in parallel across steps."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import groupby

from pvefleet.core.advice import pvefleet_step
from pvefleet.core.errors import ExitCode, NodeError, OutcomeUnknown, Superseded, TimedOut
from pvefleet.core.grouping import grouped
from pvefleet.core.node import CommandResult, Node
from pvefleet.core.remote_files import run_script
from pvefleet.core.task_call import TaskCall
from pvefleet.engine import guard
from pvefleet.engine.commands import Command
from pvefleet.engine.guard import GuardStatus, StepCommands
from pvefleet.engine.journal import Entry
from pvefleet.engine.lease import LOCK_TIMEOUT, Lease
from pvefleet.engine.run_context import RunContext
from pvefleet.engine.state_machine import CutShort, Declined, Failed, NotRun, Pausing
from pvefleet.engine.steps import ActionStep

CommandBatch = tuple[str, tuple[Command, ...]]
"""Consecutive commands for one node."""
_Response = CommandResult | NodeError


class Unconfirmed(str):
    """The result of a batch whose node has not reported how the commands ended. The value is the node's name."""


_BatchResult = NotRun | Failed | Unconfirmed | None


@dataclass
class StepExecution:
    """A step whose commands are running. *answer* is why nothing was run, the first command's error, or None."""

    step: ActionStep
    intent: Entry
    pending: list[CommandBatch]
    answer: NotRun | Failed | None = None
    _ran: bool = False

    @property
    def next_batches(self) -> list[CommandBatch]:
        """The batches that may run now: the first one, or all of them if the step is parallel."""
        return self.pending if self.step.parallel else self.pending[:1]

    def record_result(self, batch: CommandBatch, result: _BatchResult) -> None:
        """Record the result of one batch, and drop the batches that must not follow it."""
        self.pending = [pending for pending in self.pending if pending is not batch]
        skips_rest = bool(self.pending) and not (self.step.parallel or self.step.continues_after_failure)
        if isinstance(result, Unconfirmed):
            why = f"{result} did not report the result of its commands, so the remaining commands were skipped"
            result = Failed(why) if skips_rest else None
        if isinstance(result, Failed) and skips_rest:
            self.pending, result = [], CutShort(result)
        if isinstance(result, NotRun):
            self.pending = []
            if not self._ran or isinstance(result, Declined):
                self.answer = result
            else:
                self.answer = self.answer or Failed(str(result))
        else:
            if isinstance(self.answer, NotRun) and not self._ran:
                # Another node has not acted, but this one has.
                self.answer = Failed(str(self.answer))
            self._ran, self.answer = True, self.answer or result


def command_batches(step: ActionStep) -> list[CommandBatch]:
    """Group a step's commands into batches of consecutive commands for the same node."""
    commands = sorted(step.act, key=lambda command: command.node) if step.parallel else step.act
    return [(node, tuple(batch)) for node, batch in groupby(commands, key=lambda command: command.node)]


def execute_steps(
    executions: Sequence[StepExecution],
    context: RunContext,
    lease: Lease,
    *,
    before: Sequence[str] = (),
    without_lease: Mapping[str, str] | None = None,
) -> set[str]:
    """Run the commands of all *executions*, and store each step's result in its execution.

    The nodes that act first also write the pending journal lines in *before*. Return the nodes that may have missed
    these lines. Nothing is run on the nodes in *without_lease*, which gives the reason for each. Raise Superseded if
    another process has taken over the run.
    """
    missed: set[str] = set()
    while unfinished := [execution for execution in executions if execution.pending]:
        due = ((execution, batch) for execution in unfinished for batch in execution.next_batches)
        batches_by_node = grouped((batch[0], (execution, batch)) for execution, batch in due)
        nonce = context.time.nonce()
        parts = {name: [_part(*item, context) for item in batches] for name, batches in batches_by_node.items()}
        texts = {
            name: guard.commands_script(node_parts, nonce=nonce, before=before) for name, node_parts in parts.items()
        }
        commands = {
            name: [command for part in node_parts for command in part.commands] for name, node_parts in parts.items()
        }
        limits = {name: guard.script_timeout(node_commands) + LOCK_TIMEOUT for name, node_commands in commands.items()}

        def work(node: Node, texts: dict[str, str] = texts, limits: dict[str, float] = limits) -> _Response:
            if without_lease and node.name in without_lease:
                return NodeError(node.name, without_lease[node.name])
            try:
                return run_script(node, texts[node.name], *lease.arguments(), timeout=limits[node.name])
            except NodeError as error:
                return error

        for outcome in context.on_nodes(work, [context.nodes[name] for name in batches_by_node], max(limits.values())):
            if outcome.error is not None and outcome.error.exit_code is ExitCode.BUG:
                raise outcome.error.__cause__ or outcome.error
            written = isinstance(outcome.value, CommandResult) and outcome.value.exit in (
                GuardStatus.OK,
                GuardStatus.PAUSED,
            )
            missed |= {outcome.node} if before and not written else set()
            batches = batches_by_node[outcome.node]
            answers = _step_results(outcome.node, outcome.value, nonce, batches)
            for (execution, batch), answer in zip(batches, answers, strict=True):
                execution.record_result(batch, answer)
        before = ()
    return missed


def _part(execution: StepExecution, batch: CommandBatch, context: RunContext) -> StepCommands:
    name, commands = batch
    result = replace(execution.intent, phase="result", why=name)
    with_input = [
        replace(command, stdin=context.read_secret(command.stdin_prompt)) if command.stdin_prompt else command
        for command in commands
    ]
    return StepCommands(with_input, execution.intent.line, result.line, execution.step.continues_after_failure)


def _step_results(
    name: str, answer: _Response | None, nonce: str, batches: Sequence[tuple[StepExecution, CommandBatch]]
) -> Sequence[_BatchResult]:
    """Return the result of each step in a node's response. None means that its commands have succeeded."""
    count = len(batches)
    if answer is None or isinstance(answer, TimedOut | OutcomeUnknown):
        return [Unconfirmed(name)] * count
    if isinstance(answer, NodeError):
        return [NotRun(answer.message)] * count
    text = answer.text.strip()
    if answer.exit == GuardStatus.STALE:
        raise superseded_error(name, text)
    if answer.exit == GuardStatus.PAUSED:
        return [Pausing(f"{name}: {text}")] * count
    if answer.exit in set(GuardStatus) - {GuardStatus.OK}:
        return [NotRun(f"{name}: {text}")] * count
    outputs = guard.split_step_output(answer.text, nonce)
    return [
        _step_result(execution.step, batch, *outputs[number]) if number in outputs else Unconfirmed(name)
        for number, (execution, batch) in enumerate(batches)
    ]


def _step_result(step: ActionStep, batch: CommandBatch, text: str, declined: bool) -> Declined | Failed | None:
    name, commands = batch
    if declined:
        return Declined(f"{name} reported: {guard.last_output_line(text)}")
    failed = guard.first_failure(text)
    if not failed:
        return None
    # The other nodes of a parallel step still need their time.
    is_cut_short = not step.parallel and guard.count_ended_commands(text) < len(commands)
    return (CutShort if is_cut_short else Failed)(f"{name} reported: {failed}")


def superseded_error(node: str, output: str) -> Superseded:
    """Return the error for a process whose run was taken over by another process, as reported by *node*."""
    return Superseded(
        f"this process no longer controls the run and has stopped; {node} reported: {output.strip()}",
        hint=pvefleet_step(
            "another process took over the run, or the node lost the lease. List the runs", TaskCall("run.list")
        ),
    )
