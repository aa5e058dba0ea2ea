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
QUERY_TIMEOUT = 30.0
"""Seconds after which a query is abandoned and its result ignored, because this host may have been suspended."""


@dataclass(frozen=True, slots=True)
class _Answer(Generic[T]):
    began: float
    ended: float
    value: T


class BackgroundQuery(Generic[T]):
    """Runs one query repeatedly, each time in a daemon thread.

    Args:
        query: the query. It must enforce its own timeouts.
        every: seconds between the starts of two queries.
        max_parallel: the maximum number of concurrent queries, so that they do not pile up behind one that hangs.
        kept: the number of results that are kept, and that :meth:`latest` requires.
        timeout: seconds after which the result of a query is ignored.
    """

    def __init__(
        self,
        query: Callable[[], T],
        *,
        clock: Callable[[], float],
        every: float,
        max_parallel: int = 1,
        kept: int = 1,
        timeout: float = QUERY_TIMEOUT,
    ) -> None:
        self._query = query
        self._clock = clock
        self._every = every
        self._max_parallel = max_parallel
        self._kept = kept
        self._timeout = timeout
        self._updated = threading.Condition()
        self._ended = threading.Event()
        self._answers: list[_Answer[T]] = []
        self._running = 0
        self._last_request = 0.0
        self._since = 0.0
        self._active = False

    def wake(self, *, until_stopped: bool = False) -> None:
        """Start or extend the queries: for :data:`UNASKED` seconds, or with *until_stopped* until :meth:`stop`."""
        with self._updated:
            now = self._clock()
            self._last_request = inf if until_stopped else max(self._last_request, now)
            if not self._active:
                # Results from before a gap say nothing about what happened during the gap.
                self._active, self._answers, self._since = True, [], now
                threading.Thread(target=self._work, name="watch", daemon=True).start()

    def stop(self) -> None:
        """Start no more queries."""
        self._ended.set()

    def seconds_until_result(self, takes: float) -> float:
        """Return the seconds until the first result if a query *takes* that long, or 0 if there is a result."""
        with self._updated:
            return 0.0 if self._answers else max(0.0, self._since + takes - self._clock())

    def latest(self, *, since: float, until: float) -> tuple[T, ...]:
        """Return the latest results, oldest first, or an empty tuple if they do not arrive in time.

        The newest result must have arrived at *since* or later. Wait for it until the time *until*.
        """
        with self._updated:
            in_time = self._updated.wait_for(
                lambda: len(self._answers) == self._kept and self._answers[-1].ended >= since,
                timeout=max(0.0, until - self._clock()),
            )
            return tuple(answer.value for answer in self._answers) if in_time else ()

    def _work(self) -> None:
        while not self._ended.is_set():
            with self._updated:
                if self._clock() > self._last_request + UNASKED:
                    self._active = False
                    return
                free = self._running < self._max_parallel
                self._running += free
            if free:
                threading.Thread(target=self._once, name="watching", daemon=True).start()
            self._ended.wait(self._every)

    def _once(self) -> None:
        began = self._clock()
        try:
            value = self._query()
        finally:
            with self._updated:
                self._running -= 1
        ended = self._clock()
        with self._updated:
            newer = not self._answers or began > self._answers[-1].began
            if newer and ended - began < self._timeout:
                self._answers = [*self._answers, _Answer(began, ended, value)][-self._kept :]
                self._updated.notify_all()
