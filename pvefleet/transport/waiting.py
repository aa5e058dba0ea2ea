"""Track which nodes a command is waiting for. All threads update this state, and the progress line shows it."""

from __future__ import annotations

import threading
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Any

from pvefleet.core.node import Outcome


@dataclass(frozen=True, slots=True)
class WaitSnapshot:
    """A snapshot of what a command is waiting for. Nodes are listed by name, in the order of their first request.

    Attributes:
        asked: all nodes that have been sent a request.
        answered: nodes that have answered their latest request. An unreachable node is neither here nor in *awaited*.
        awaited: nodes with a pending request.
        probed: nodes that may be down and are being probed for signs of life.
        busy: awaited nodes that are busy, each with its extended timeout in seconds.
    """

    asked: tuple[str, ...] = ()
    answered: tuple[str, ...] = ()
    awaited: tuple[str, ...] = ()
    probed: tuple[str, ...] = ()
    busy: tuple[tuple[str, float], ...] = ()


class WaitTracker:
    """The pending requests of one command. Several threads may wait for the same node.

    *reached* are nodes that are being connected in advance, before any request is sent to them.
    """

    def __init__(self, reached: Sequence[str] = ()) -> None:
        self._connecting = tuple(reached)
        self._lock = threading.Lock()
        self._answered: dict[str, bool] = {}
        self._awaited: Counter[str] = Counter()
        self._probed: Counter[str] = Counter()
        self._busy: dict[str, float] = {}

    @contextmanager
    def waiting_for(self, names: Sequence[str]) -> Iterator[Callable[[Outcome[Any]], None]]:
        """Mark *names* as awaited until the yielded function receives a node's outcome, or the context exits."""
        pending = Counter(names)

        def record_outcome(outcome: Outcome[Any]) -> None:
            with self._lock:
                pending[outcome.node] -= 1
                self._awaited[outcome.node] -= 1
                self._answered[outcome.node] = outcome.error is None
                self._busy.pop(outcome.node, None)

        with self._lock:
            for name in names:
                self._answered.setdefault(name, False)
            self._awaited += pending
        try:
            yield record_outcome
        finally:
            with self._lock:
                self._awaited -= pending

    def note_busy(self, name: str, seconds: float) -> None:
        """Note that a node is busy and is waited for up to *seconds*, until its next outcome."""
        with self._lock:
            self._busy[name] = seconds

    @contextmanager
    def probing(self, names: Sequence[str]) -> Iterator[None]:
        """Mark *names* as being probed for signs of life until the context exits."""
        sought = Counter(names)
        with self._lock:
            self._probed += sought
        try:
            yield
        finally:
            with self._lock:
                self._probed -= sought

    def now(self) -> WaitSnapshot:
        """Return a snapshot of the current state."""
        with self._lock:
            sought = tuple(self._probed)
            if not self._answered:
                return WaitSnapshot(self._connecting, awaited=self._connecting, probed=sought)
            asked = tuple(self._answered)
            awaited = tuple(name for name in asked if self._awaited[name] > 0)
            answered = tuple(name for name in asked if self._answered[name] and name not in awaited)
            busy = tuple((name, self._busy[name]) for name in awaited if name in self._busy)
            return WaitSnapshot(asked, answered, awaited, sought, busy)
