"""Tests BackgroundQuery, which repeats a query and returns only fresh results, and none while the query hangs."""

from __future__ import annotations

import itertools
import threading
import time
from functools import partial

import pytest

from pvefleet.cli.evidence.watch import QUERY_TIMEOUT, UNASKED, BackgroundQuery

pytestmark = pytest.mark.clocked

TIMEOUT = 5.0


class Clock:
    """A real-time clock that a test can advance."""

    ahead = 0.0

    def __call__(self) -> float:
        return time.monotonic() + self.ahead


@pytest.fixture
def clock() -> Clock:
    return Clock()


def test_a_background_query_repeats_once_woken_and_serves_its_latest_result_at_once(clock: Clock) -> None:
    numbers = itertools.count(1)
    query = BackgroundQuery(lambda: next(numbers), clock=clock, every=0.01)
    assert query.latest(since=0.0, until=clock()) == (), "the query has not been woken yet"

    query.wake()

    (first,) = query.latest(since=clock(), until=clock() + TIMEOUT)
    (later,) = query.latest(since=clock(), until=clock() + TIMEOUT)
    assert first < later
    assert query.latest(since=0.0, until=clock()) != ()
    query.stop()


def test_a_hung_background_query_gives_no_result_and_respects_max_parallel(clock: Clock) -> None:
    started, release = threading.Semaphore(0), threading.Event()

    def run_query() -> None:
        started.release()
        release.wait(TIMEOUT)

    query = BackgroundQuery(run_query, clock=clock, every=0.001, max_parallel=2)
    query.wake()
    assert started.acquire(timeout=TIMEOUT)
    assert started.acquire(timeout=TIMEOUT)

    assert query.latest(since=0.0, until=clock() + 0.1) == ()

    assert not started.acquire(blocking=False)
    release.set()
    query.stop()


def test_a_background_query_discards_a_result_delayed_by_a_suspended_workstation(clock: Clock) -> None:
    numbers = itertools.count(1)

    def run_query() -> int:
        number = next(numbers)
        if number == 1:
            clock.ahead += QUERY_TIMEOUT
        return number

    query = BackgroundQuery(run_query, clock=clock, every=0.01)
    query.wake()

    assert query.latest(since=0.0, until=clock() + TIMEOUT) != (1,)
    query.stop()


def test_a_background_query_stops_when_unused_and_restarts_when_woken(clock: Clock) -> None:
    calls = threading.Semaphore(0)
    query = BackgroundQuery(calls.release, clock=clock, every=0.01)
    query.wake()
    assert query.latest(since=0.0, until=clock() + TIMEOUT)

    clock.ahead += UNASKED + 1
    remaining = sum(1 for _ in iter(partial(calls.acquire, timeout=0.1), False))
    assert remaining < 100, "the query kept running every 10 ms"

    query.wake()
    assert calls.acquire(timeout=TIMEOUT)
    query.stop()


def test_a_background_query_woken_with_until_stopped_repeats_until_it_is_stopped(clock: Clock) -> None:
    calls = threading.Semaphore(0)
    query = BackgroundQuery(calls.release, clock=clock, every=0.01)
    query.wake(until_stopped=True)
    query.wake()
    clock.ahead += UNASKED + 1

    assert all(calls.acquire(timeout=TIMEOUT) for _ in range(10))

    query.stop()
    assert sum(1 for _ in iter(partial(calls.acquire, timeout=0.1), False)) < 100


def test_a_background_query_that_keeps_two_results_waits_for_both(clock: Clock) -> None:
    numbers = itertools.count(1)
    query = BackgroundQuery(lambda: next(numbers), clock=clock, every=0.01, kept=2)
    query.wake()
    first, second = query.latest(since=0.0, until=clock() + TIMEOUT)
    assert second == first + 1
    query.stop()


def test_a_background_query_estimates_the_time_until_its_first_result(clock: Clock) -> None:
    release = threading.Event()
    query = BackgroundQuery(lambda: release.wait(TIMEOUT), clock=clock, every=0.01)
    query.wake()
    assert 2.0 < query.seconds_until_result(3.0) <= 3.0

    clock.ahead += 4.0
    assert query.seconds_until_result(3.0) == 0.0

    clock.ahead = 0.0
    release.set()
    assert query.latest(since=0.0, until=clock() + TIMEOUT)
    assert query.seconds_until_result(3.0) == 0.0
    query.stop()


def test_a_background_query_also_estimates_its_first_result_when_running_until_stopped(clock: Clock) -> None:
    release = threading.Event()
    query = BackgroundQuery(lambda: release.wait(TIMEOUT), clock=clock, every=0.01)
    query.wake(until_stopped=True)

    assert 2.0 < query.seconds_until_result(3.0) <= 3.0

    release.set()
    query.stop()
