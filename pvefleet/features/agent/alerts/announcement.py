"""Tell the agents which findings a run expects now, and that its process is alive.

The announcement is the file ``runs/ID/expected`` on every lease holder. It is not part of the journal, so releases
that do not know it can still resume the run. It is written only if a node has alerts configured.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field, replace

from pvefleet.core.node import Node
from pvefleet.engine import guard
from pvefleet.engine.codec import decode, encode
from pvefleet.engine.expected_findings import Expected
from pvefleet.engine.lanes import Lane, steps_of
from pvefleet.engine.lease import Lease
from pvefleet.engine.run_context import RunContext
from pvefleet.engine.state_machine import COMPLETED_PHASES, Act, AwaitGate, Effect, History, Phase, Record, Settle
from pvefleet.engine.steps import DecisionStep, Step, commands_of
from pvefleet.model.cluster import Cluster

MAX_SILENCE = 180.0
"""Seconds after which a run that has announced nothing, and has no command running, is considered stopped."""
_INTERVAL = 30.0
_WRITE_TIMEOUT = 5.0


@dataclass(frozen=True, slots=True)
class Announced:
    """Expected findings, valid for *seconds* after the write. Only those that *outlive_run* need no live process."""

    codes: tuple[str, ...]
    subject: str
    seconds: float
    outlive_run: bool = False


@dataclass(frozen=True, slots=True)
class Announcement:
    """The content of the file. Of two copies, the one with the higher *epoch* and *number* is newer."""

    epoch: int
    number: int
    expected: tuple[Announced, ...]


def read_announcement(text: str) -> Announcement | None:
    """Parse an announcement. Return None if it is damaged or has an unknown format."""
    try:
        return decode(Announcement, json.loads(text))
    except (ValueError, RecursionError):
        return None


@dataclass
class Announcer:
    """Follows the effects of a run's lanes, and writes an announcement on every change and every 30 s."""

    context: RunContext
    lease: Lease
    _started: dict[str, tuple[Expected, ...]] = field(default_factory=dict)
    """The expectations of the steps that have acted or are complete."""
    _ended: set[str] = field(default_factory=set)
    _deadlines: dict[str, tuple[Effect, float]] = field(default_factory=dict)
    _lingering: dict[Expected, float] = field(default_factory=dict)
    _unresponsive: frozenset[str] = frozenset()
    _last: tuple[Announced, ...] | None = None
    _last_at: float = 0.0
    _number: int = 0

    def begin(self, lanes: Sequence[Lane], history: History) -> None:
        """Take over the expectations that earlier attempts have left in effect."""
        started = history.acted | history.ended
        self._started = {step.id: _expected_by(step) for step in steps_of(lanes) if step.id in started}
        self._ended = set(history.ended)

    def skip_unresponsive(self, cluster: Cluster) -> None:
        """Leave out the nodes that did not respond to this poll, so that the run does not wait for them twice."""
        self._unresponsive = frozenset(node.name for node in cluster.nodes if not node.responded)

    def update(self, effects: Iterable[Effect | None], holders: Sequence[Node]) -> None:
        """Announce what the lanes' next *effects* will cause. A failed write is ignored: it only costs an alert."""
        now = self.context.time.monotonic()
        self._follow([effect for effect in effects if effect is not None], now)
        expected = self._expected(now)
        content = tuple(replace(announced, seconds=0.0) for announced in expected)
        is_acting = any(isinstance(effect, Act) and effect.step.expects for effect, _ in self._deadlines.values())
        if content == self._last and now - self._last_at < _INTERVAL and not is_acting:
            return
        self._last, self._last_at, self._number = content, now, self._number + 1
        script = guard.announce_script(json.dumps(encode(Announcement(self.lease.epoch, self._number, expected))))
        responsive = [node for node in holders if node.name not in self._unresponsive]
        self.context.run_script(responsive, script, *self.lease.arguments(), timeout=_WRITE_TIMEOUT)

    def _follow(self, effects: Sequence[Effect], now: float) -> None:
        before, self._deadlines = self._deadlines, {}
        for effect in effects:
            step = effect.step
            previous = before.get(step.id)
            # The progress of a transfer keeps moving the step's deadline.
            has_transfers = not isinstance(step, DecisionStep) and step.transfers is not None
            is_new = previous is None or previous[0] is not effect or has_transfers
            self._deadlines[step.id] = previous if previous and not is_new else (effect, now + _max_seconds(effect))
            is_complete = isinstance(effect, Record) and effect.phase in COMPLETED_PHASES
            expects = _expected_by(step)
            if expects and (is_complete or isinstance(effect, Act | Settle)):
                self._started[step.id] = expects
            if is_complete:
                self._ended.add(step.id)
            if isinstance(effect, Record) and effect.phase is Phase.DONE:
                self._lingering |= {expected: now + expected.lingers for expected in expects if expected.lingers}

    def _expected(self, now: float) -> tuple[Announced, ...]:
        current = {
            expected: deadline
            for effect, deadline in self._deadlines.values()
            if isinstance(effect, Act | Settle)
            for expected in effect.step.expects
        }
        last_deadline = max((now + MAX_SILENCE, *(deadline for _, deadline in self._deadlines.values())))
        held = {
            expected: last_deadline
            for expects in self._started.values()
            for expected in expects
            if expected.until and expected.until not in self._ended
        }
        return tuple(
            Announced(expected.codes, expected.subject, round(deadline - now, 1), outlive_run)
            for deadlines, outlive_run in ((held | current, False), (self._lingering, True))
            for expected, deadline in deadlines.items()
            if deadline > now
        )


def _expected_by(step: Step) -> tuple[Expected, ...]:
    return () if isinstance(step, DecisionStep) else step.expects


def _max_seconds(effect: Effect) -> float:
    """Return the seconds until the step of *effect* times out."""
    if isinstance(effect, Act):
        return sum(command.timeout for command in commands_of(effect.step)) + effect.step.timeout
    if isinstance(effect, Settle):
        return effect.timeout
    if isinstance(effect, AwaitGate) or isinstance(effect.step, DecisionStep):
        return effect.step.gate_timeout
    return effect.step.timeout
