"""Plays a run: answers the effects of its lanes with real facts, real commands and real time, and journals them.

Lanes side by side go round by round: what they have to journal is written together, what they run is run together, and
one look at the cluster serves all of them. So a run of hundreds of lanes looks no more often than one of a single lane.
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
    """A lane that is being played, and the effect that it asks for; None at its end."""

    lane: Lane
    _effects: Generator[Effect, Any, Stopped | None]
    effect: Effect | None = None
    stopped: Stopped | None = None
    settling: Settling | None = None
    told: str = ""

    def __post_init__(self) -> None:
        self.answer(None)

    def answer(self, value: Any) -> None:
        """Answer what it has asked for; it asks for the next thing, or is at its end."""
        self.settling = None
        try:
            self.effect = self._effects.send(value)
        except StopIteration as end:
            self.effect, self.stopped = None, end.value

    @property
    def at_the_end(self) -> bool:
        """Does it play its last step?"""
        return self.effect is not None and self.effect.step.id == self.lane.steps[-1].id

    def reads(self, now: float) -> Reads:
        """Return what it needs to see next."""
        if isinstance(self.effect, Observe):
            return self.effect.reads
        step = self.effect.step  # type: ignore[union-attr]
        if isinstance(self.effect, Await):
            return step.reads | step.gate_reads
        ahead = self.settling is not None and self.settling.may_end(now)
        return step.reads | self.effect.ahead if ahead else step.reads  # type: ignore[union-attr]


@dataclass
class Scheduler:
    """One process's attempt at a run. Its holders have the lease and the journal; who is silent missed an entry.

    *past* holds the journal entries of earlier attempts.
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
        """Play all lanes, side by side as far as what they use allows, and return where some stopped."""
        for step in (step for lane in lanes for step in lane.steps):
            # One that only mends goes by the number of the step that it makes way for.
            self._position[step.id] = self.count + 1
            self.count += not step.is_cleanup
        waiting, final = [lane for lane in lanes if not lane.final], [lane for lane in lanes if lane.final]
        playing, stops = list[_Player](), list[Stopped]()
        while True:
            for player in [one for one in playing if one.effect is None]:
                playing.remove(player)
                if player.stopped is not None:
                    stops.append(player.stopped)
                    self._stopping |= stops_all or player.stopped.phase is Phase.PAUSED
            # Whose turn has come begins with this round, not after it.
            if not self._stopping:
                waiting = self._admit(waiting, playing, history)
            if any(one.effect is None for one in playing):
                continue
            if playing:
                self._round(playing, last=not waiting)
            elif final and not (waiting or stops):
                waiting, final = final, []
            elif self._stopping or not waiting:
                return tuple(stops)

    def _admit(self, waiting: Sequence[Lane], playing: list[_Player], history: History) -> list[Lane]:
        """Begin the lanes that there is room for, and return the others."""
        used = Counter(use.name for player in playing for use in player.lane.uses)
        left = []
        for lane in waiting:
            if all(used[use.name] < use.max_parallel for use in lane.uses):
                used.update(use.name for use in lane.uses)
                playing.append(_Player(lane, drive(lane, history)))
            else:
                left.append(lane)
        return left

    def _round(self, playing: Sequence[_Player], *, last: bool) -> None:
        """Answer the players that need no look, else look once for all. With *last* no lane waits for a place."""
        if records := _asking(Record, playing):
            self._record(records)
        elif acts := _asking(Act, playing):
            self._act(acts)
        elif not self._remember(playing):
            self._wait(playing, last=last)

    def _remember(self, players: Sequence[_Player]) -> bool:
        """Answer those to whom what was seen a moment ago is good enough; are there any?"""
        answers = [
            (one, facts)
            for one in players
            if isinstance(one.effect, Observe) and one.effect.recent and (facts := self.looks.last(one.effect.reads))
        ]
        for player, facts in answers:
            player.answer(facts)
        return bool(answers)

    def _record(self, players: Sequence[_Player]) -> None:
        records = [one.effect for one in players if isinstance(one.effect, Record)]
        # Nobody needs to know that there was nothing to mend.
        told = [one for one in records if not (one.step.is_cleanup and one.phase is Phase.ALREADY)]
        # What a step has come to can be seen: it is written down with what comes next, before anything else is done.
        self._unwritten += [self.entry(one.step.id, one.phase, one.why) for one in told]
        for one in told:
            self._tell("step", one.step, phase=one.phase, why=one.why)
        for player in players:
            player.answer(None)

    def _act(self, players: Sequence[_Player]) -> None:
        """Run the commands of these players' steps."""
        if self._stopping:
            for player in players:
                player.answer(Pausing("not started, because another step of this run has stopped"))
            return
        steps = [one.effect.step for one in players if isinstance(one.effect, Act)]
        if self._locks.wait(steps, lambda step, why, left: self._tell("waiting", step, why=why, left=left)):
            for player in players:
                player.answer(Delayed())
            return
        without_lease = self._add_late_nodes(steps)
        before = [entry.line for entry in self._unwritten]
        for step in steps:
            self._tell("step", step, phase=Phase.INTENT)
        deeds = [StepExecution(step, self.entry(step.id, Phase.INTENT), step_execution.legs(step)) for step in steps]
        # Who acts writes down at once what has come up before and what it is about to do.
        active = {leg[0] for deed in deeds for leg in deed.next}
        self._write_down(but=active)
        self._keep([deed.intent for deed in deeds])
        self.looks.outdate()
        self._pace.acted(self.site.time.monotonic(), at_work=tasks.at_once(steps))
        missed = step_execution.run(deeds, self.site, self.lease, before=before, without_lease=without_lease)
        if before:
            self.silent = (self.silent - active) | missed
        for player, deed in zip(players, deeds, strict=True):
            player.answer(deed.answer)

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
        """Look once for all who need it; where nobody gets further by that, let some time go by."""
        self._write_down()
        time = self.site.time
        for player in players:
            player.settling = player.settling or _settling(player.effect, time.monotonic())
        # The last ones of many are waited for together: nothing comes after them for which one would be too late.
        together = last and all(player.lane.ahead and player.at_the_end for player in players)
        watched = self._watch(players) if together or len(players) == 1 else 0.0
        if len(players) > MANY and not watched:
            ahead = all(player.lane.ahead for player in players)
            time.pause(self._pace.pause(time.monotonic(), waiting=len(players), ahead=ahead))
        began = time.monotonic()
        reads = Reads().union(*(player.reads(began) for player in players))
        facts = self.looks.new(reads)
        now, further = time.monotonic(), 0
        for player in players:
            settling = player.settling
            answer: ClusterFacts | Verdict | None = facts
            if settling is not None:
                answer = settling.judge(facts, began=began, now=now)
                if answer is None:
                    self._tell_waiting(player, settling, now, alone=len(players) == 1)
                    continue
            player.answer(answer)
            further += 1
        self._pace.looked(began=began, ended=now, further=further)
        if not further and (watched or len(players) <= MANY):
            pause = min(one.settling.pause(now, self.site.poll_seconds) for one in players if one.settling is not None)
            time.pause(max(0.0, pause - watched))

    def _watch(self, players: Sequence[_Player]) -> float:
        """Let nodes tell when a look is worth it, where the steps know how, and return how many seconds that took."""
        watches: dict[str, Command] = {}
        for player in players:
            effect, settling = player.effect, player.settling
            # What has only to stay as it is needs none.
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
        """Tell what is waited for; of many lanes only what is new."""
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
        """Journal one entry about the run on all copies; return the nodes that keep the lease although it is over.

        Args:
            summary: a line for the nodes' logs, or empty.
            over: give the lease up as well.
            pauses: let nothing begin that waits on the nodes for its turn, until somebody goes on with the run.
            switched_off: nodes that the run has powered off. They may still answer, but have given up their lease.
        """
        self._unwritten.append(self.entry("", phase, why))
        script_of = partial(guard.append, summary=summary, over=over, pauses=pauses)
        missed = self._write_down(script_of, switched_off=switched_off)
        return lease.release(self.lease, missed, self.site.on_nodes) if over and missed else ()

    def _write_down(
        self,
        script_of: Callable[[Sequence[str]], str] = guard.append,
        *,
        but: Collection[str] = (),
        switched_off: Collection[str] = (),
    ) -> tuple[Node, ...]:
        """Journal what has come up, here and on the holders of the lease, *but* some; return those that missed it."""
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
        """Write entries down here. A disk that is full by now stops nothing: the nodes have them."""
        try:
            copies.keep(self.site.folder, self.lease.run, entries)
        except OSError:
            self.silent.add("this workstation")

    def entry(self, step: str, phase: str, why: str = "") -> Entry:
        """Return a new entry, which nobody has written down yet."""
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
    """Return how long and for what an effect waits; None where one look is enough."""
    match effect:
        case Settle():
            return Settling(effect.step, effect.checks, now, effect.step.timeout, effect.step.stable_for)
        case Await():
            return Settling(effect.step, effect.step.gate, now, effect.step.gate_timeout, effect.hold, twice=True)
    return None
