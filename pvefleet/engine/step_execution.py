"""Run the commands of steps: in order within one step, and in parallel across steps."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace

from pvefleet.core.errors import ExitCode, NodeError, OutcomeUnknown, Superseded, TimedOut
from pvefleet.core.node import CommandResult, Node
from pvefleet.core.program import PROGRAM
from pvefleet.core.remote_files import script
from pvefleet.engine import guard
from pvefleet.engine.drive import Declined, Failed, NotRun, Pausing
from pvefleet.engine.guard import Guard, Part
from pvefleet.engine.journal import Entry
from pvefleet.engine.lease import WAIT, Lease
from pvefleet.engine.procedure import Command, Step
from pvefleet.engine.run_context import RunContext

Leg = tuple[str, tuple[Command, ...]]
"""Consecutive commands for one node."""
_Said = CommandResult | NodeError


@dataclass
class StepExecution:
    """A step whose commands are running. *answer* is why nothing was run, the first command's error, or None."""

    step: Step
    intent: Entry
    left: list[Leg]
    answer: NotRun | Failed | None = None
    _ran: bool = False

    @property
    def next(self) -> list[Leg]:
        """The batches that may run now: the first one, or all of them if the step is parallel."""
        return self.left if self.step.parallel else self.left[:1]

    def take(self, leg: Leg, said: NotRun | Failed | None) -> None:
        """Record the result of one batch."""
        self.left = [pending for pending in self.left if pending is not leg]
        if isinstance(said, NotRun):
            self.left = []
            if not self._ran or isinstance(said, Declined):
                self.answer = said
            else:
                self.answer = self.answer or Failed(str(said))
        else:
            if isinstance(self.answer, NotRun) and not self._ran:
                # Another node has not acted, but this one has.
                self.answer = Failed(str(self.answer))
            self._ran, self.answer = True, self.answer or said


def legs(step: Step) -> list[Leg]:
    """Group a step's commands into batches of consecutive commands for the same node."""
    groups: list[Leg] = []
    for command in sorted(step.act, key=lambda command: command.node) if step.parallel else step.act:
        if groups and groups[-1][0] == command.node:
            groups[-1] = (command.node, (*groups[-1][1], command))
        else:
            groups.append((command.node, (command,)))
    return groups


def run(
    deeds: Sequence[StepExecution],
    site: RunContext,
    lease: Lease,
    *,
    before: Sequence[str] = (),
    without_lease: Mapping[str, str] | None = None,
) -> set[str]:
    """Run the commands of all *deeds*, and store each step's result in its execution.

    The nodes that act first also write the pending journal lines in *before*. Return the nodes that may have missed
    these lines. Nothing is run on the nodes in *without_lease*, which gives the reason for each. Raise Superseded if
    another process has taken over the run.
    """
    missed: set[str] = set()
    while unfinished := [execution for execution in deeds if execution.left]:
        batches_by_node: dict[str, list[tuple[StepExecution, Leg]]] = {}
        for execution in unfinished:
            for batch in execution.next:
                batches_by_node.setdefault(batch[0], []).append((execution, batch))
        nonce = site.time.nonce()
        parts = {name: [_part(*item, site) for item in batches] for name, batches in batches_by_node.items()}
        texts = {name: guard.act(node_parts, nonce=nonce, before=before) for name, node_parts in parts.items()}
        commands = {
            name: [command for part in node_parts for command in part.commands] for name, node_parts in parts.items()
        }
        limits = {name: guard.seconds(node_commands) + WAIT for name, node_commands in commands.items()}

        def work(node: Node, texts: dict[str, str] = texts, limits: dict[str, float] = limits) -> _Said:
            if without_lease and node.name in without_lease:
                return NodeError(node.name, without_lease[node.name])
            try:
                return script(node, texts[node.name], *lease.arguments(), timeout=limits[node.name])
            except NodeError as error:
                return error

        for outcome in site.on_nodes(work, [site.nodes[name] for name in batches_by_node], max(limits.values())):
            if outcome.error is not None and outcome.error.exit_code is ExitCode.BUG:
                raise outcome.error.__cause__ or outcome.error
            written = isinstance(outcome.value, CommandResult) and outcome.value.exit in (Guard.OK, Guard.PAUSED)
            missed |= {outcome.node} if before and not written else set()
            batches = batches_by_node[outcome.node]
            answers = _understood(outcome.node, outcome.value, nonce, len(batches))
            for (execution, batch), answer in zip(batches, answers, strict=True):
                execution.take(batch, answer)
        before = ()
    return missed


def _part(deed: StepExecution, leg: Leg, site: RunContext) -> Part:
    name, commands = leg
    result = replace(deed.intent, phase="result", why=name)
    with_input = [
        replace(command, stdin=site.typed(command.stdin_prompt)) if command.stdin_prompt else command
        for command in commands
    ]
    return Part(with_input, deed.intent.line, result.line)


def _understood(name: str, answer: _Said | None, nonce: str, count: int) -> Sequence[NotRun | Failed | None]:
    """Return the result of each step in a node's response. None means that no failure is known."""
    if answer is None or isinstance(answer, TimedOut | OutcomeUnknown):
        return [None] * count
    if isinstance(answer, NodeError):
        return [NotRun(answer.message)] * count
    text = answer.text.strip()
    if answer.exit == Guard.STALE:
        raise superseded(name, text)
    if answer.exit == Guard.PAUSED:
        return [Pausing(f"{name}: {text}")] * count
    if answer.exit in set(Guard) - {Guard.OK}:
        return [NotRun(f"{name}: {text}")] * count
    outputs = guard.split_step_output(answer.text, nonce)
    return [_one(name, *outputs[number]) if number in outputs else None for number in range(count)]


def _one(name: str, text: str, declined: bool) -> Declined | Failed | None:
    if declined:
        return Declined(f"{name} reported: {guard.last_output_line(text)}")
    failed = guard.failure(text)
    return Failed(f"{name} reported: {failed}") if failed else None


def superseded(node: str, said: str) -> Superseded:
    """Return the error for a process whose run was taken over by another process, as reported by *node*."""
    return Superseded(
        f"this process no longer controls the run and has stopped; {node} reported: {said.strip()}",
        hint=f"another process took over the run, or the node lost the lease. List the runs: {PROGRAM} run.list",
    )
