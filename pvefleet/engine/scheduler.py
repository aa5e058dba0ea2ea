"""Execute a run: perform the effects of its lanes with real polls, commands and time, and journal the results.

Parallel lanes advance in rounds. Each round writes their journal entries together, runs their commands together, or
polls the cluster once for all of them. A run with hundreds of lanes therefore polls no more often than a run with one.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection, Generator, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import Any

from pvefleet.cluster.run import RunEvent
from pvefleet.cluster.verdict import Verdict
from pvefleet.core.errors import Refused
from pvefleet.core.node import CommandResult, Node
from pvefleet.core.remote_files import script
from pvefleet.engine import copies, guard, late_nodes, lease, step_execution, tasks
from pvefleet.engine.cfs_locks import LockWaiter
from pvefleet.engine.drive import (
    Act,
    Await,
    Delayed,
    Effect,
    History,
    Observe,
    Pausing,
    Phase,
    Record,
    Settle,
    Stopped,
    drive,
)
from pvefleet.engine.guard import Guard
from pvefleet.engine.journal import Entry, Header
from pvefleet.engine.lease import Lease
from pvefleet.engine.observations import Looks
from pvefleet.engine.pace import MANY, Pace
from pvefleet.engine.procedure import Command, Lane, Step
from pvefleet.engine.run_context import RunContext
from pvefleet.engine.settling import Settling
from pvefleet.engine.step_execution import StepExecution
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.section import Reads

_SECONDS = 10.0


@dataclass
class _Player:
    """A running lane and the effect that it is waiting for, which is None once the lane has ended."""

    lane: Lane
    _effects: Generator[Effect, Any, Stopped | None]
    effect: Effect | None = None
    stopped: Stopped | None = None
    settling: Settling | None = None
    told: str = ""

    def __post_init__(self) -> None:
        self.answer(None)

    def answer(self, value: Any) -> None:
        """Send the result of the current effect to the lane, and store its next effect or its outcome."""
        self.settling = None
        try:
            self.effect = self._effects.send(value)
        except StopIteration as end:
            self.effect, self.stopped = None, end.value

    @property
    def at_the_end(self) -> bool:
        """Whether the lane is at its last step."""
        return self.effect is not None and self.effect.step.id == self.lane.steps[-1].id

    def reads(self, now: float) -> Reads:
        """Return the sections that the lane needs from the next poll."""
        if isinstance(self.effect, Observe):
            return self.effect.reads
        step = self.effect.step  # type: ignore[union-attr]
        if isinstance(self.effect, Await):
            return step.reads | step.gate_reads
        ahead = self.settling is not None and self.settling.may_end(now)
        return step.reads | self.effect.ahead if ahead else step.reads  # type: ignore[union-attr]


@dataclass
class Scheduler:
    """One process's attempt at a run.

    Attributes:
        holders: the nodes that hold the lease and a copy of the journal.
        past: the journal entries of earlier attempts.
        silent: the hosts whose copy of the journal has missed an entry.
    """

    site: RunContext
    lease: Lease
    holders: tuple[Node, ...]
    looks: Looks
    header: Header
    past: tuple[Entry, ...] = ()
    count: int = 0
    entries: list[Entry] = field(default_factory=list)
    silent: set[str] = field(default_factory=set)
    _position: dict[str, int] = field(default_factory=dict)
    _unwritten: list[Entry] = field(default_factory=list)
    _stopping: bool = False
    _pace: Pace = field(default_factory=Pace)
    _locks: LockWaiter = field(init=False)

    def __post_init__(self) -> None:
        self._locks = LockWaiter(self.site)

    def play(self, lanes: Sequence[Lane], history: History, *, stops_all: bool) -> tuple[Stopped, ...]:
        """Run all lanes, in parallel as far as their ``uses`` allow. Return where lanes have stopped."""
        for step in (step for lane in lanes for step in lane.steps):
            # A cleanup step shares the number of the step that follows it.
            self._position[step.id] = self.count + 1
            self.count += not step.is_cleanup
        waiting, final = [lane for lane in lanes if not lane.final], [lane for lane in lanes if lane.final]
        playing, stops = list[_Player](), list[Stopped]()
        while True:
            for player in [player for player in playing if player.effect is None]:
                playing.remove(player)
                if player.stopped is not None:
                    stops.append(player.stopped)
                    self._stopping |= stops_all or player.stopped.phase is Phase.PAUSED
            # Admit waiting lanes now, so that they take part in this round.
            if not self._stopping:
                waiting = self._admit(waiting, playing, history)
            if any(player.effect is None for player in playing):
                continue
            if playing:
                self._round(playing, last=not waiting)
            elif final and not (waiting or stops):
                waiting, final = final, []
            elif self._stopping or not waiting:
                return tuple(stops)

    def _admit(self, waiting: Sequence[Lane], playing: list[_Player], history: History) -> list[Lane]:
        """Start the lanes whose resources have a free slot, and return the other lanes."""
        used = Counter(use.name for player in playing for use in player.lane.uses)
        still_waiting = []
        for lane in waiting:
            if all(used[use.name] < use.max_parallel for use in lane.uses):
                used.update(use.name for use in lane.uses)
                playing.append(_Player(lane, drive(lane, history)))
            else:
                still_waiting.append(lane)
        return still_waiting

    def _round(self, playing: Sequence[_Player], *, last: bool) -> None:
        """Serve the lanes that need no poll, or else poll once for all. *last* means that no lane is queued."""
        if records := _asking(Record, playing):
            self._record(records)
        elif acts := _asking(Act, playing):
            self._act(acts)
        elif not self._remember(playing):
            self._wait(playing, last=last)

    def _remember(self, players: Sequence[_Player]) -> bool:
        """Serve the lanes that accept cached facts, and return whether there were any."""
        answers = [
            (player, facts)
            for player in players
            if isinstance(player.effect, Observe)
            and player.effect.recent
            and (facts := self.looks.last(player.effect.reads))
        ]
        for player, facts in answers:
            player.answer(facts)
        return bool(answers)

    def _record(self, players: Sequence[_Player]) -> None:
        records = [player.effect for player in players if isinstance(player.effect, Record)]
        # A cleanup step that had nothing to do is neither journaled nor reported.
        reported = [record for record in records if not (record.step.is_cleanup and record.phase is Phase.ALREADY)]
        # An outcome can be observed again, so it is buffered and written with the next entry, before any other action.
        self._unwritten += [self.entry(record.step.id, record.phase, record.why) for record in reported]
        for record in reported:
            self._tell("step", record.step, phase=record.phase, why=record.why)
        for player in players:
            player.answer(None)

    def _act(self, players: Sequence[_Player]) -> None:
        """Run the commands of the current steps of *players*."""
        if self._stopping:
            for player in players:
                player.answer(Pausing("not started, because another step of this run has stopped"))
            return
        steps = [player.effect.step for player in players if isinstance(player.effect, Act)]
        if self._locks.wait(steps, lambda step, why, left: self._tell("waiting", step, why=why, left=left)):
            for player in players:
                player.answer(Delayed())
            return
        without_lease = self._add_late_nodes(steps)
        before = [entry.line for entry in self._unwritten]
        for step in steps:
            self._tell("step", step, phase=Phase.INTENT)
        executions = [
            StepExecution(step, self.entry(step.id, Phase.INTENT), step_execution.legs(step)) for step in steps
        ]
        # The nodes that act write the buffered entries together with the intent, in the script that runs the commands.
        active = {batch[0] for execution in executions for batch in execution.next}
        self._write_down(but=active)
        self._keep([execution.intent for execution in executions])
        self.looks.outdate()
        self._pace.acted(self.site.time.monotonic(), at_work=tasks.at_once(steps))
        missed = step_execution.run(executions, self.site, self.lease, before=before, without_lease=without_lease)
        if before:
            self.silent = (self.silent - active) | missed
        for player, execution in zip(players, executions, strict=True):
            player.answer(execution.answer)

    def _add_late_nodes(self, steps: Sequence[Step]) -> dict[str, str]:
        """Take the lease on the nodes of *steps* that lack it. Return the reason for each node where that failed."""
        late = {command.node for step in steps for command in step.act} - {node.name for node in self.holders}
        if not late:
            return {}
        facts, failures = self.looks.new(Reads()), {}
        for name in sorted(late):
            try:
                late_nodes.take_lease(name, self.lease, facts, self.site)
            except Refused as refused:
                failures[name] = refused.message
                continue
            holders = [node.name for node in self.holders]
            self.holders = (*self.holders, self.site.nodes[name])
            entries = (*self.past, *self.entries)
            self.header = late_nodes.add_to_journal(name, self.header, entries, self.lease, self.site, holders)
        return failures

    def _wait(self, players: Sequence[_Player], *, last: bool) -> None:
        """Poll once for all waiting lanes, and pause if none of them advances."""
        self._write_down()
        time = self.site.time
        for player in players:
            player.settling = player.settling or _settling(player.effect, time.monotonic())
        # The last queued tasks are watched together, because no later step would be delayed by that.
        together = last and all(player.lane.ahead and player.at_the_end for player in players)
        watched = self._watch(players) if together or len(players) == 1 else 0.0
        if len(players) > MANY and not watched:
            ahead = all(player.lane.ahead for player in players)
            time.pause(self._pace.pause(time.monotonic(), waiting=len(players), ahead=ahead))
        began = time.monotonic()
        reads = Reads().union(*(player.reads(began) for player in players))
        facts = self.looks.new(reads)
        now, advanced = time.monotonic(), 0
        for player in players:
            settling = player.settling
            answer: ClusterFacts | Verdict | None = facts
            if settling is not None:
                answer = settling.judge(facts, began=began, now=now)
                if answer is None:
                    self._tell_waiting(player, settling, now, alone=len(players) == 1)
                    continue
            player.answer(answer)
            advanced += 1
        self._pace.looked(began=began, ended=now, further=advanced)
        if not advanced and (watched or len(players) <= MANY):
            pause = min(
                player.settling.pause(now, self.site.poll_seconds) for player in players if player.settling is not None
            )
            time.pause(max(0.0, pause - watched))

    def _watch(self, players: Sequence[_Player]) -> float:
        """Run the steps' ``watch`` commands, which exit when a poll is worthwhile. Return the seconds spent."""
        watches: dict[str, Command] = {}
        for player in players:
            effect, settling = player.effect, player.settling
            # A step whose checks pass and only have to stay stable needs no watch.
            if isinstance(effect, Settle) and (settling is None or settling.held_since is None):
                watches.update((watch.node, watch) for watch in effect.step.watch)
        if not watches:
            return 0.0
        began = self.site.time.monotonic()
        self.site.on_nodes(
            lambda node: node.run(watches[node.name].argv, timeout=watches[node.name].timeout),
            [self.site.nodes[name] for name in watches],
            max(watch.timeout for watch in watches.values()),
        )
        return self.site.time.monotonic() - began

    def _tell_waiting(self, player: _Player, settling: Settling, now: float, *, alone: bool) -> None:
        """Report what a lane is waiting for. If there are several lanes, report only changes."""
        if alone or player.told != settling.why:
            player.told = settling.why
            self._tell("waiting", settling.step, why=settling.why, left=settling.left(now))

    def note(
        self,
        phase: str,
        why: str = "",
        *,
        summary: str = "",
        over: bool = False,
        pauses: bool = False,
        switched_off: Collection[str] = (),
    ) -> tuple[str, ...]:
        """Journal an entry about the run itself on all copies. Return the nodes that failed to release the lease.

        Args:
            summary: a line for the nodes' system logs, or empty.
            over: the run is closed, so release the lease too.
            pauses: keep queued commands from starting until the run is resumed.
            switched_off: nodes that the run has powered off. They may still answer, but have released their lease.
        """
        self._unwritten.append(self.entry("", phase, why))
        build_script = partial(guard.append, summary=summary, over=over, pauses=pauses)
        missed = self._write_down(build_script, switched_off=switched_off)
        return lease.release(self.lease, missed, self.site.on_nodes) if over and missed else ()

    def _write_down(
        self,
        script_of: Callable[[Sequence[str]], str] = guard.append,
        *,
        but: Collection[str] = (),
        switched_off: Collection[str] = (),
    ) -> tuple[Node, ...]:
        """Write the buffered entries locally and on all holders not in *but*. Return the nodes that missed them."""
        entries, self._unwritten = self._unwritten, []
        if not entries:
            return ()
        self._keep(entries)
        holders = [node for node in self.holders if node.name not in but]
        text = script_of([entry.line for entry in entries])

        def write(node: Node) -> CommandResult:
            return script(node, text, *self.lease.arguments(2), timeout=_SECONDS)

        missed = []
        for node, outcome in zip(holders, self.site.on_nodes(write, holders, _SECONDS), strict=True):
            result = outcome.value
            if result is not None and result.exit == Guard.STALE and node.name not in switched_off:
                raise step_execution.superseded(node.name, result.text)
            if result is not None and result.exit == Guard.OK:
                self.silent.discard(node.name)
            else:
                self.silent.add(node.name)
                missed.append(node)
        return tuple(missed)

    def _keep(self, entries: Sequence[Entry]) -> None:
        """Write entries to the local journal. A full disk does not stop the run, because the nodes have copies."""
        try:
            copies.keep(self.site.folder, self.lease.run, entries)
        except OSError:
            self.silent.add("this workstation")

    def entry(self, step: str, phase: str, why: str = "") -> Entry:
        """Create the next journal entry, without writing it."""
        entry = Entry(self.lease.epoch, len(self.entries) + 1, self.site.time.timestamp(), step, phase, why)
        self.entries.append(entry)
        return entry

    def _tell(self, event: str, step: Step, *, phase: str = "", why: str = "", left: float | None = None) -> None:
        self.site.tell(
            RunEvent(
                event=event,
                run=self.lease.run,
                at=self.site.time.timestamp(),
                step=step.id,
                title=step.title,
                phase=str(phase),
                why=why,
                left=left,
                number=self._position.get(step.id, 0),
                count=self.count,
                check_only=not step.act,
            )
        )


def _asking(kind: type[Any], playing: Sequence[_Player]) -> list[_Player]:
    return [player for player in playing if isinstance(player.effect, kind)]


def _settling(effect: Effect | None, now: float) -> Settling | None:
    """Return the wait state for an effect that polls repeatedly, or None if one poll is enough."""
    match effect:
        case Settle():
            return Settling(effect.step, effect.checks, now, effect.step.timeout, effect.step.stable_for)
        case Await():
            return Settling(effect.step, effect.step.gate, now, effect.step.gate_timeout, effect.hold, twice=True)
    return None
