"""Repeat a slow query in the background, so that a recent result is available without waiting."""

from __future__ import annotations

import threading
from collections.abc import Callable
from dataclasses import dataclass
from math import inf
from typing import Generic, TypeVar

T = TypeVar("T")

UNASKED = 60.0
"""Seconds after the last request at which the background queries stop."""
GIVEN_UP = 30.0
"""Seconds after which a query is abandoned and its result ignored, because this host may have been suspended."""


@dataclass(frozen=True, slots=True)
class _Answer(Generic[T]):
    began: float
    ended: float
    value: T


class Watch(Generic[T]):
    """Runs one query repeatedly, each time in a daemon thread.

    Args:
        ask: the query. It must enforce its own timeouts.
        every: seconds between the starts of two queries.
        at_once: the maximum number of concurrent queries, so that they do not pile up behind one that hangs.
        kept: the number of results that are kept, and that :meth:`latest` requires.
    """

    def __init__(
        self,
        ask: Callable[[], T],
        *,
        clock: Callable[[], float],
        every: float,
        at_once: int = 1,
        kept: int = 1,
    ) -> None:
        self._ask = ask
        self._clock = clock
        self._every = every
        self._at_once = at_once
        self._kept = kept
        self._news = threading.Condition()
        self._ended = threading.Event()
        self._answers: list[_Answer[T]] = []
        self._under_way = 0
        self._wanted = 0.0
        self._since = 0.0
        self._works = False

    def wake(self, *, for_good: bool = False) -> None:
        """Start or extend the queries: for :data:`UNASKED` seconds, or with *for_good* until :meth:`stop`."""
        with self._news:
            now = self._clock()
            self._wanted = inf if for_good else max(self._wanted, now)
            if not self._works:
                # Results from before a gap say nothing about what happened during the gap.
                self._works, self._answers, self._since = True, [], now
                threading.Thread(target=self._work, name="watch", daemon=True).start()

    def stop(self) -> None:
        """Start no more queries."""
        self._ended.set()

    def left(self, takes: float) -> float:
        """Return the seconds until the first result if a query *takes* that long, or 0 if there is a result."""
        with self._news:
            return 0.0 if self._answers else max(0.0, self._since + takes - self._clock())

    def latest(self, *, since: float, until: float) -> tuple[T, ...]:
        """Return the latest results, oldest first, or an empty tuple if they do not arrive in time.

        The newest result must have arrived at *since* or later. Wait for it until the time *until*.
        """
        with self._news:
            in_time = self._news.wait_for(
                lambda: len(self._answers) == self._kept and self._answers[-1].ended >= since,
                timeout=max(0.0, until - self._clock()),
            )
            return tuple(answer.value for answer in self._answers) if in_time else ()

    def _work(self) -> None:
        while not self._ended.is_set():
            with self._news:
                if self._clock() > self._wanted + UNASKED:
                    self._works = False
                    return
                free = self._under_way < self._at_once
                self._under_way += free
            if free:
                threading.Thread(target=self._once, name="watching", daemon=True).start()
            self._ended.wait(self._every)

    def _once(self) -> None:
        began = self._clock()
        try:
            value = self._ask()
        finally:
            with self._news:
                self._under_way -= 1
        ended = self._clock()
        with self._news:
            newer = not self._answers or began > self._answers[-1].began
            if newer and ended - began < GIVEN_UP:
                self._answers = [*self._answers, _Answer(began, ended, value)][-self._kept :]
                self._news.notify_all()
