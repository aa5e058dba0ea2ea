"""Running the commands of steps: those of one step in their order, those of several side by side."""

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
    """A step that acts. Its answer is why nothing was run, else what the first command that failed said, or None."""

    step: Step
    intent: Entry
    left: list[Leg]
    answer: NotRun | Failed | None = None
    _ran: bool = False

    @property
    def next(self) -> list[Leg]:
        """What may run now: what comes first, or all at once where every node is by itself."""
        return self.left if self.step.parallel else self.left[:1]

    def take(self, leg: Leg, said: NotRun | Failed | None) -> None:
        """Note what became of one of those."""
        self.left = [one for one in self.left if one is not leg]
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
    """Return a step's commands, those that follow one another on one node together."""
    groups: list[Leg] = []
    for command in sorted(step.act, key=lambda one: one.node) if step.parallel else step.act:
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
    """Run the commands of all *deeds*; each has its answer afterwards.

    The nodes that act first also write *before*, lines that their journals still lack. Returned are those of them that
    may have missed these. Raises Superseded where another process has taken the run over.
    Nothing is run on the nodes in *without_lease*, which gives the reason for each.
    """
    missed: set[str] = set()
    while open_ones := [deed for deed in deeds if deed.left]:
        at: dict[str, list[tuple[StepExecution, Leg]]] = {}
        for deed in open_ones:
            for leg in deed.next:
                at.setdefault(leg[0], []).append((deed, leg))
        nonce = site.time.nonce()
        parts = {name: [_part(*one, site) for one in there] for name, there in at.items()}
        texts = {name: guard.act(some, nonce=nonce, before=before) for name, some in parts.items()}
        commands = {name: [command for part in some for command in part.commands] for name, some in parts.items()}
        limits = {name: guard.seconds(some) + WAIT for name, some in commands.items()}

        def work(node: Node, texts: dict[str, str] = texts, limits: dict[str, float] = limits) -> _Said:
            if without_lease and node.name in without_lease:
                return NodeError(node.name, without_lease[node.name])
            try:
                return script(node, texts[node.name], *lease.arguments(), timeout=limits[node.name])
            except NodeError as error:
                return error

        for outcome in site.on_nodes(work, [site.nodes[name] for name in at], max(limits.values())):
            if outcome.error is not None and outcome.error.exit_code is ExitCode.BUG:
                raise outcome.error.__cause__ or outcome.error
            written = isinstance(outcome.value, CommandResult) and outcome.value.exit in (Guard.OK, Guard.PAUSED)
            missed |= {outcome.node} if before and not written else set()
            there = at[outcome.node]
            answers = _understood(outcome.node, outcome.value, nonce, len(there))
            for (deed, leg), answer in zip(there, answers, strict=True):
                deed.take(leg, answer)
        before = ()
    return missed


def _part(deed: StepExecution, leg: Leg, site: RunContext) -> Part:
    name, commands = leg
    result = replace(deed.intent, phase="result", why=name)
    whole = [replace(one, stdin=site.typed(one.stdin_prompt)) if one.stdin_prompt else one for one in commands]
    return Part(whole, deed.intent.line, result.line)


def _understood(name: str, answer: _Said | None, nonce: str, count: int) -> Sequence[NotRun | Failed | None]:
    """Return what a node's answer means for each of the steps that it was handed; None where nothing is known."""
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
    known = guard.split_step_output(answer.text, nonce)
    return [_one(name, *known[number]) if number in known else None for number in range(count)]


def _one(name: str, text: str, declined: bool) -> Declined | Failed | None:
    if declined:
        return Declined(f"{name} reported: {guard.last_output_line(text)}")
    failed = guard.failure(text)
    return Failed(f"{name} reported: {failed}") if failed else None


def superseded(node: str, said: str) -> Superseded:
    """Return the error of a process whose run another one has taken over, as a node told it."""
    return Superseded(
        f"this process no longer controls the run and has stopped; {node} reported: {said.strip()}",
        hint=f"another process took over the run, or the node lost the lease. List the runs: {PROGRAM} run.list",
    )
