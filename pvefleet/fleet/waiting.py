"""Who has answered and who is waited for, kept by all threads of a command for whoever shows it meanwhile."""

from __future__ import annotations

import threading
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Any

from pvefleet.core.node import Outcome


@dataclass(frozen=True, slots=True)
class Waiting:
    """One moment of a command, by the names of nodes in the order in which they were first asked.

    Attributes:
        asked: all of them.
        answered: whose last answer is here. Who could not be reached is neither here nor in *awaited*.
        awaited: whose next answer is not here yet.
        sought: those that may be down, while signs of life are looked for.
        busy: awaited nodes that are busy, each with its extended timeout in seconds.
    """

    asked: tuple[str, ...] = ()
    answered: tuple[str, ...] = ()
    awaited: tuple[str, ...] = ()
    sought: tuple[str, ...] = ()
    busy: tuple[tuple[str, float], ...] = ()


class Waits:
    """What one command waits for. Several threads may wait for the same node.

    *reached* are nodes that are being connected to before anybody has a question for them.
    """

    def __init__(self, reached: Sequence[str] = ()) -> None:
        self._reached = tuple(reached)
        self._lock = threading.Lock()
        self._answered: dict[str, bool] = {}
        self._awaited: Counter[str] = Counter()
        self._sought: Counter[str] = Counter()
        self._busy: dict[str, float] = {}

    @contextmanager
    def answers(self, names: Sequence[str]) -> Iterator[Callable[[Outcome[Any]], None]]:
        """Note that these nodes are waited for until each one's outcome is handed in, or until the end of this."""
        left = Counter(names)

        def heard(outcome: Outcome[Any]) -> None:
            with self._lock:
                left[outcome.node] -= 1
                self._awaited[outcome.node] -= 1
                self._answered[outcome.node] = outcome.error is None
                self._busy.pop(outcome.node, None)

        with self._lock:
            for name in names:
                self._answered.setdefault(name, False)
            self._awaited += left
        try:
            yield heard
        finally:
            with self._lock:
                self._awaited -= left

    def note_busy(self, name: str, seconds: float) -> None:
        """Note that a node is busy and is waited for up to *seconds*, until its next outcome."""
        with self._lock:
            self._busy[name] = seconds

    @contextmanager
    def signs_of_life(self, names: Sequence[str]) -> Iterator[None]:
        """Note that signs of life of these nodes are looked for until the end of this."""
        sought = Counter(names)
        with self._lock:
            self._sought += sought
        try:
            yield
        finally:
            with self._lock:
                self._sought -= sought

    def now(self) -> Waiting:
        """Return what is waited for at this moment."""
        with self._lock:
            sought = tuple(self._sought)
            if not self._answered:
                return Waiting(self._reached, awaited=self._reached, sought=sought)
            asked = tuple(self._answered)
            awaited = tuple(name for name in asked if self._awaited[name] > 0)
            answered = tuple(name for name in asked if self._answered[name] and name not in awaited)
            busy = tuple((name, self._busy[name]) for name in awaited if name in self._busy)
            return Waiting(asked, answered, awaited, sought, busy)
