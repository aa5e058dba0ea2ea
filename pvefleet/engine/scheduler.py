"""Execute a run: perform the effects of its lanes with real polls, commands and time, and journal the results.

Parallel lanes advance in rounds. Each round writes their journal entries together, runs their commands together, or
polls the cluster once for all of them. A run with hundreds of lanes therefore polls no more often than a run with one.
"""

from __future__ import annotations

import contextlib
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Protocol

from pvefleet.core.errors import Refused
from pvefleet.core.fingerprint import ClusterMatch, compare_with_cluster
from pvefleet.core.node import Node
from pvefleet.engine import guard, journal_copies, lease, queued_tasks, quorum_gains, stale_leases, step_execution
from pvefleet.engine.blockers import awaited_text
from pvefleet.engine.cfs_locks import LockWaiter
from pvefleet.engine.commands import Command
from pvefleet.engine.demands import Forecast, poll_until_complete
from pvefleet.engine.guard import GuardStatus
from pvefleet.engine.identity_gates import ExpectedObjects
from pvefleet.engine.journal import AWAITED, OBJECTS, Entry, Header
from pvefleet.engine.lanes import Lane, steps_of
from pvefleet.engine.lease import Lease
from pvefleet.engine.lost_nodes import NodeWatch
from pvefleet.engine.object_states import Observation
from pvefleet.engine.poll_pacing import MANY_LANES, PollPacer
from pvefleet.engine.poller import Poller
from pvefleet.engine.reports.runs import RunEvent
from pvefleet.engine.run_context import RunContext
from pvefleet.engine.running_lanes import RunningLane, follows, waiting_for, watch_commands
from pvefleet.engine.settling import Settling, wait_state
from pvefleet.engine.split_brain import SplitBrainWatch
from pvefleet.engine.state_machine import (
    Act,
    Delayed,
    Effect,
    Failed,
    History,
    NotRun,
    Observe,
    Pausing,
    Phase,
    Record,
    Settle,
    Stopped,
    Withheld,
    drive_lane,
)
from pvefleet.engine.step_execution import StepExecution
from pvefleet.engine.steps import ActionStep, Step, actions_in, commands_of, is_hidden_if_done
from pvefleet.engine.unreplicated_data import HA_UNREAD, DataGuard
from pvefleet.facts.observation import Unread
from pvefleet.facts.section import Reads
from pvefleet.model.cluster import Cluster
from pvefleet.model.nodes.identity import identity_findings
from pvefleet.model.verdict import Verdict


class Announcer(Protocol):
    """Follows a run, and tells the nodes what its steps are about to cause."""

    def begin(self, lanes: Sequence[Lane], history: History) -> None: ...
    def skip_unresponsive(self, cluster: Cluster) -> None: ...
    def update(self, effects: Iterable[Effect | None], holders: Sequence[Node]) -> None: ...


@dataclass
class Scheduler:
    """One process's attempt at a run.

    Attributes:
        holders: the nodes that hold the lease and a copy of the journal.
        past: the journal entries of earlier attempts.
        announcer: None unless a node has alerts configured.
        expected: the objects that the steps may act on.
        reverts: the attempt is an undo or an abort.
        shown_steps: the steps that the plan or an earlier attempt has shown. Other cleanup steps are not counted until
            they have something to do.
        incomplete_copies: the hosts whose copy of the journal has missed an entry.
    """

    context: RunContext
    lease: Lease
    holders: tuple[Node, ...]
    poller: Poller
    forecast: Forecast
    header: Header
    past: tuple[Entry, ...] = ()
    announcer: Announcer | None = None
    split_brain: SplitBrainWatch = field(default_factory=SplitBrainWatch)
    data_guard: DataGuard = field(default_factory=DataGuard)
    expected: ExpectedObjects = field(default_factory=ExpectedObjects)
    node_watch: NodeWatch = field(default_factory=NodeWatch)
    reverts: bool = False
    shown_steps: set[str] = field(default_factory=set)
    entries: list[Entry] = field(default_factory=list)
    incomplete_copies: set[str] = field(default_factory=set)
    _lanes: Sequence[Lane] = ()
    _position: dict[str, int] = field(default_factory=dict)
    _checked_starts: set[str] = field(default_factory=set)
    _unwritten: list[Entry] = field(default_factory=list)
    _stopping: bool = False
    _pace: PollPacer = field(default_factory=PollPacer)
    _locks: LockWaiter = field(init=False)

    def __post_init__(self) -> None:
        self._locks = LockWaiter(self.context)

    @property
    def journal(self) -> tuple[Entry, ...]:
        """The entries of all attempts."""
        return *self.past, *self.entries

    def number_steps(self, lanes: Sequence[Lane]) -> Collection[str]:
        """Number the steps of *lanes* for the progress events, and return the IDs of the steps that count."""
        counted = (step.id for step in steps_of(lanes) if not is_hidden_if_done(step) or step.id in self.shown_steps)
        self._lanes, self._position = lanes, {name: number for number, name in enumerate(counted, 1)}
        return self._position.keys()

    def run_lanes(self, lanes: Sequence[Lane], history: History, *, stops_all: bool) -> tuple[Stopped, ...]:
        """Run all lanes, in parallel as far as their ``uses`` allow. Return where lanes have stopped."""
        if self.announcer:
            self.announcer.begin(lanes, history)
        waiting, final = [lane for lane in lanes if not lane.final], [lane for lane in lanes if lane.final]
        playing, stops = list[RunningLane](), list[Stopped]()
        while True:
            ended = [player for player in playing if player.effect is None]
            playing = [player for player in playing if player.effect is not None]
            for player in ended:
                if player.stopped is not None:
                    stops.append(player.stopped)
                    self._stopping |= stops_all or player.stopped.phase is Phase.PAUSED
            # Admit waiting lanes now, so that they take part in this round.
            if not self._stopping:
                waiting = self._admit(waiting, playing, history)
            if any(player.effect is None for player in playing):
                continue
            if playing:
                self._round(playing, last=all(follows(lane, playing) for lane in waiting))
            elif final and not (waiting or stops):
                waiting, final = final, []
            elif self._stopping or not waiting:
                return tuple(stops)

    def _admit(self, waiting: Sequence[Lane], playing: list[RunningLane], history: History) -> list[Lane]:
        """Start the current wave's lanes whose resources have a free slot, and return the other lanes."""
        used = Counter(use.name for player in playing for use in player.lane.uses)
        wave = min((lane.wave for lane in (*waiting, *(player.lane for player in playing))), default=0)
        still_waiting = []
        for lane in waiting:
            if lane.wave == wave and all(used[use.name] < use.max_parallel for use in lane.uses):
                used.update(use.name for use in lane.uses)
                playing.append(RunningLane(lane, drive_lane(lane, history)))
            else:
                still_waiting.append(lane)
        return still_waiting

    def _round(self, playing: Sequence[RunningLane], *, last: bool) -> None:
        """Serve the lanes that need no poll, or else poll once for all. *last*: no lane starts before they all end."""
        if self.announcer:
            self.announcer.update((player.effect for player in playing), self.holders)
        if records := waiting_for(Record, playing):
            self._record(records)
        elif acts := waiting_for(Act, playing):
            self._act(acts)
        elif not self._serve_from_cache(playing):
            self._wait(playing, last=last)

    def _serve_from_cache(self, players: Sequence[RunningLane]) -> bool:
        """Serve the lanes that accept cached facts, and return whether there were any."""
        answers = [
            (player, cluster)
            for player in players
            if isinstance(player.effect, Observe)
            and player.effect.allow_cached
            and (latest := self.poller.latest)
            and (cluster := self.poller.cached(self.forecast.asked(player.demand, latest)))
        ]
        for player, cluster in answers:
            player.send(cluster)
        return bool(answers)

    def _record(self, players: Sequence[RunningLane]) -> None:
        records = [player.effect for player in players if isinstance(player.effect, Record)]
        # A hidden step that had nothing to do is not journaled, and is reported only if it was shown before.
        journaled = [
            record for record in records if not (is_hidden_if_done(record.step) and record.phase is Phase.ALREADY)
        ]
        # An outcome can be observed again, so it is buffered and written with the next entry, before any other action.
        self._unwritten += [self.new_entry(record.step.id, record.phase, record.why) for record in journaled]
        if cluster := self.poller.latest:
            finished = (record.step for record in records if record.phase in (Phase.DONE, Phase.ALREADY))
            self.journal_objects(self.expected.adopt(finished, cluster))
        for record in records:
            if (
                record.phase is not Phase.ALREADY
                or not is_hidden_if_done(record.step)
                or record.step.id in self.shown_steps
            ):
                self._emit("step", record.step, phase=record.phase, why=record.why)
        for player in players:
            player.send(None)

    def _act(self, players: Sequence[RunningLane]) -> None:
        """Run the commands of the current steps of *players*."""
        steps = [player.effect.step for player in players if isinstance(player.effect, Act)]
        if held_back := self._held_back(steps):
            for player, step in zip(players, steps, strict=True):
                if step.id in held_back:
                    player.send(held_back[step.id])
            return
        actions, without_lease = actions_in(steps), self._add_late_nodes(steps)
        before = [entry.line for entry in self._unwritten]
        for step in steps:
            self._emit("step", step, phase=Phase.INTENT)
        intents = {step.id: self.new_entry(step.id, Phase.INTENT) for step in steps}
        executions = [StepExecution(step, intents[step.id], step_execution.command_batches(step)) for step in actions]
        # The nodes that act write the buffered entries together with the intent, in the script that runs the commands.
        active = {batch[0] for execution in executions for batch in execution.next_batches}
        # The other nodes need the intent of a revertible step, because its effect may outlive the acting node.
        revertible = {step.id for step in actions if step.revert and step.revert.step}
        self._unwritten += [intent for name, intent in intents.items() if name in revertible]
        self._flush_journal(exclude=active)
        self._write_locally([intent for name, intent in intents.items() if name not in revertible])
        self.poller.invalidate()
        self._pace.record_action(self.context.time.monotonic(), running_tasks=queued_tasks.parallel_task_count(steps))
        missed = step_execution.execute_steps(
            executions, self.context, self.lease, before=before, without_lease=without_lease
        )
        if before:
            self.incomplete_copies = (self.incomplete_copies - active) | missed
        answers: dict[str, NotRun | Failed | None] = {}
        for execution in executions:
            retries = self._locks.grant_retry(execution.step, execution.answer or "")
            answers[execution.step.id] = Delayed() if retries else execution.answer
        for player, step in zip(players, steps, strict=True):
            player.send(answers.get(step.id))

    def _held_back(self, steps: Sequence[Step]) -> Mapping[str, NotRun]:
        """Return why steps must not act now, by step ID. If there are any, the other steps wait for the next round."""
        ids, actions = [step.id for step in steps], actions_in(steps)
        if self._stopping:
            return dict.fromkeys(ids, Pausing("not started, because another step of this run has stopped"))
        if self.split_brain.reason and actions:
            return dict.fromkeys(ids, NotRun(self.split_brain.reason))
        if self._locks.wait(actions, lambda step, why, left: self._emit("waiting", step, why=why, left=left)):
            return dict.fromkeys(ids, Delayed())
        try:
            return self._data_losses(actions) or self._unsafe_start(actions)
        except Unread as error:
            return dict.fromkeys(ids, NotRun(error.message))

    def _data_losses(self, steps: Sequence[ActionStep]) -> Mapping[str, NotRun]:
        """Return the answer to each step that endangers unreplicated data."""
        refusals = self.data_guard.refusals(steps, lambda reads: self.poller.cached(reads) or self.poller.poll(reads))
        return {
            name: Withheld(why) if self.reverts and why != HA_UNREAD else NotRun(why) for name, why in refusals.items()
        }

    def _unsafe_start(self, steps: Sequence[ActionStep]) -> Mapping[str, NotRun]:
        """Check the starts that follow if *steps* give quorum. Return the answer to the first blocked step."""
        for step in steps:
            if step.gives_quorum is None:
                continue
            if step.id in self._checked_starts:
                self._checked_starts.remove(step.id)
                continue
            cluster = quorum_gains.observe_for(step.gives_quorum, self.poller.poll, self.poller.latest)
            if blockers := quorum_gains.blockers(step.gives_quorum, cluster, self.data_guard.accepted):
                return {step.id: NotRun(f"{blockers[0].message} ({blockers[0].code})")}
            if cluster.other_clusters:
                # Another cluster can take long to answer, so the gate is evaluated again.
                self._checked_starts.add(step.id)
                return {step.id: Delayed()}
        return {}

    def _add_late_nodes(self, steps: Sequence[Step]) -> dict[str, str]:
        """Take the lease on the nodes of *steps* that lack it. Return the reason for each node where that failed."""
        late = {command.node for step in steps for command in commands_of(step)} - {node.name for node in self.holders}
        if not late:
            return {}
        cluster, failures = self.poller.poll(Reads()), {}
        for name in sorted(late):
            try:
                _take_lease_on_late_node(name, self.lease, cluster, self.context)
            except Refused as refused:
                failures[name] = refused.message
                continue
            node = self.context.nodes[name]
            self.holders = (*self.holders, node)
            self.header = replace(self.header, nodes=tuple(dict.fromkeys((*self.header.nodes, name))))
            self.rewrite_header()
            copy = guard.write_header_script(self.header.line, [entry.line for entry in self.journal])
            self.context.run_script([node], copy, *self.lease.arguments())
        return failures

    def rewrite_header(self) -> None:
        """Replace every copy of the header. If a copy misses the change, the operator may be asked again."""
        with contextlib.suppress(OSError):
            journal_copies.write_header(self.context.runs_dir, self.header)
        self.context.run_script(self.holders, guard.write_header_script(self.header.line), *self.lease.arguments())

    def _wait(self, players: Sequence[RunningLane], *, last: bool) -> None:
        """Poll once for all waiting lanes, and pause if none of them advances."""
        self._flush_journal()
        time = self.context.time
        for player in players:
            player.settling = player.settling or wait_state(player.effect, time.monotonic())
        waiting = [player.settling.step for player in players if player.settling]
        about_nodes = self.node_watch.reads(self.poller.latest, waiting)
        # A watch command would only delay the poll that confirms the loss of a node.
        watched = self._watch({} if self.node_watch.may_lose_node else watch_commands(players, last=last))
        if len(players) > MANY_LANES and not watched:
            ahead = all(player.lane.queued for player in players)
            time.pause(self._pace.next_delay(time.monotonic(), waiting=len(players), ahead=ahead))
        began = time.monotonic()
        cluster = poll_until_complete(
            self.poller.poll,
            about_nodes.union(*(player.expected_reads(self.forecast, began) for player in players)),
            lambda polled: self.node_watch.reads(polled, waiting).union(
                *(self.forecast.asked(player.demand, polled) for player in players)
            ),
        )
        self.split_brain.update(cluster)
        if self.announcer:
            self.announcer.skip_unresponsive(cluster)
        now, advanced = time.monotonic(), 0
        acting = [player.effect.step for player in players if isinstance(player.effect, Settle)]
        self.node_watch.update(cluster, now, acting=acting)
        for player in players:
            settling = player.settling
            answer: Cluster | Verdict | None = cluster
            if settling is not None:
                answer = settling.evaluate(cluster, began=began, now=now)
                if answer is None and settling.passing_since is None:
                    has_acted = isinstance(player.effect, Settle)
                    if lost := self.node_watch.lost_by(settling.step, cluster, now, has_acted=has_acted):
                        answer = settling.without(lost)
                if answer is None:
                    self._emit_waiting(player, settling, now, alone=len(players) == 1)
                    continue
            player.send(answer)
            advanced += 1
        self._pace.record_poll(began=began, ended=now, advanced=advanced)
        if not advanced and (watched or len(players) <= MANY_LANES):
            pause = min(
                player.settling.next_delay(now, self.context.poll_seconds)
                for player in players
                if player.settling is not None
            )
            time.pause(max(0.0, pause - watched))

    def _watch(self, watches: Mapping[str, Command]) -> float:
        """Run a watch command on each of these nodes, and return the seconds spent."""
        if not watches:
            return 0.0
        began = self.context.time.monotonic()
        self.context.on_nodes(
            lambda node: node.run(watches[node.name].argv, timeout=watches[node.name].timeout),
            [self.context.nodes[name] for name in watches],
            max(watch.timeout for watch in watches.values()),
        )
        return self.context.time.monotonic() - began

    def _emit_waiting(self, player: RunningLane, settling: Settling, now: float, *, alone: bool) -> None:
        """Report what a lane is waiting for. If there are several lanes, report only changes."""
        if alone or player.last_reported != settling.why:
            player.last_reported = settling.why
            self._emit("waiting", settling.step, why=settling.why, left=settling.seconds_left(now))

    def journal_objects(self, seen: Observation) -> None:
        """Buffer an entry with the objects that later steps and attempts may act on."""
        if seen.objects:
            self._unwritten.append(self.new_entry(OBJECTS, Phase.RESULT, seen.text))

    def journal_awaited_guests(self, stops: Sequence[Stopped]) -> None:
        """Buffer an entry with the guests that block the stopped lanes."""
        if text := awaited_text(stops):
            self._unwritten.append(self.new_entry(AWAITED, Phase.RESULT, text))

    def journal_run_state(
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
        self._unwritten.append(self.new_entry("", phase, why))
        build_script = partial(guard.append_script, summary=summary, over=over, pauses=pauses)
        missed = self._flush_journal(build_script, switched_off=switched_off)
        return lease.release(self.lease, missed, self.context.on_nodes) if over and missed else ()

    def _flush_journal(
        self,
        build_script: Callable[[Sequence[str]], str] = guard.append_script,
        *,
        exclude: Collection[str] = (),
        switched_off: Collection[str] = (),
    ) -> tuple[Node, ...]:
        """Write the buffered entries locally and on all holders not in *exclude*. Return the nodes that missed them."""
        entries, self._unwritten = self._unwritten, []
        if not entries:
            return ()
        self._write_locally(entries)
        holders = [node for node in self.holders if node.name not in exclude]
        text = build_script([entry.line for entry in entries])
        outcomes, missed = self.context.run_script(holders, text, *self.lease.arguments(2)), []
        for node, outcome in zip(holders, outcomes, strict=True):
            result = outcome.value
            if result is not None and result.exit == GuardStatus.STALE and node.name not in switched_off:
                raise step_execution.superseded_error(node.name, result.text)
            if result is not None and result.exit == GuardStatus.OK:
                self.incomplete_copies.discard(node.name)
            else:
                self.incomplete_copies.add(node.name)
                missed.append(node)
        return tuple(missed)

    def _write_locally(self, entries: Sequence[Entry]) -> None:
        """Write entries to the local journal. A full disk does not stop the run, because the nodes have copies."""
        try:
            journal_copies.append_entries(self.context.runs_dir, self.lease.run, entries)
        except OSError:
            self.incomplete_copies.add("this workstation")

    def new_entry(self, step: str, phase: str, why: str = "") -> Entry:
        """Create the next journal entry, without writing it."""
        entry = Entry(self.lease.epoch, len(self.entries) + 1, self.context.time.timestamp(), step, phase, why)
        self.entries.append(entry)
        return entry

    def _emit(self, event: str, step: Step, *, phase: str = "", why: str = "", left: float | None = None) -> None:
        if is_hidden_if_done(step) and step.id not in self._position:
            self.shown_steps.add(step.id)
            self.number_steps(self._lanes)
        self.context.on_event(
            RunEvent(
                event=event,
                run=self.lease.run,
                at=self.context.time.timestamp(),
                step=step.id,
                title=step.title,
                phase=str(phase),
                why=why,
                left=left,
                number=self._position.get(step.id, 0),
                count=len(self._position),
                check_only=not isinstance(step, ActionStep),
            )
        )


def _take_lease_on_late_node(name: str, run_lease: Lease, cluster: Cluster, context: RunContext) -> None:
    """Take the run's lease on the node *name*. Raise Refused if the node is unreachable, foreign or leased."""
    node = cluster.responding_node(name)
    if node is None:
        raise Refused(f"{name} is unreachable and does not hold the lease of this run")
    if (mismatch := next(identity_findings(cluster), None)) is not None:
        raise Refused(f"{mismatch.code}: {mismatch.message}")
    judgement = compare_with_cluster(run_lease.cluster, {name: node.fingerprint}, (name,))
    if judgement.match is ClusterMatch.ANOTHER:
        raise Refused(f"{name} is not in the cluster of this run: {judgement.reason}")
    stale_leases.take_lease(run_lease, [context.nodes[name]], context, quorate=())
