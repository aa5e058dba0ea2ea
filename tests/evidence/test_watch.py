"""A question that is asked all the time: its last answer serves while it is new, and one that is stuck never does."""

from __future__ import annotations

import itertools
import threading
import time
from functools import partial

import pytest

from pvefleet.evidence.watch import QUERY_TIMEOUT, UNASKED, BackgroundQuery

pytestmark = pytest.mark.clocked

SOON = 5.0


class Clock:
    """Real time, which a test can put forward."""

    ahead = 0.0

    def __call__(self) -> float:
        return time.monotonic() + self.ahead


@pytest.fixture
def clock() -> Clock:
    return Clock()


def test_only_the_first_answer_is_waited_for(clock: Clock) -> None:
    numbers = itertools.count(1)
    watch = BackgroundQuery(lambda: next(numbers), clock=clock, every=0.01)
    assert watch.latest(since=0.0, until=clock()) == (), "nobody has asked yet"

    watch.wake()

    (first,) = watch.latest(since=clock(), until=clock() + SOON)
    (later,) = watch.latest(since=clock(), until=clock() + SOON)
    assert first < later
    assert watch.latest(since=0.0, until=clock()) != ()
    watch.stop()


def test_where_it_is_stuck_there_is_no_answer_and_no_queue(clock: Clock) -> None:
    begun, free = threading.Semaphore(0), threading.Event()

    def ask() -> None:
        begun.release()
        free.wait(SOON)

    watch = BackgroundQuery(ask, clock=clock, every=0.001, max_parallel=2)
    watch.wake()
    assert begun.acquire(timeout=SOON)
    assert begun.acquire(timeout=SOON)

    assert watch.latest(since=0.0, until=clock() + 0.1) == ()

    assert not begun.acquire(blocking=False)
    free.set()
    watch.stop()


def test_an_answer_for_which_this_machine_has_slept_says_nothing(clock: Clock) -> None:
    numbers = itertools.count(1)

    def ask() -> int:
        number = next(numbers)
        if number == 1:
            clock.ahead += QUERY_TIMEOUT
        return number

    watch = BackgroundQuery(ask, clock=clock, every=0.01)
    watch.wake()

    assert watch.latest(since=0.0, until=clock() + SOON) != (1,)
    watch.stop()


def test_once_nobody_wants_to_know_it_is_asked_no_more_and_what_was_said_is_forgotten(clock: Clock) -> None:
    asked = threading.Semaphore(0)
    watch = BackgroundQuery(asked.release, clock=clock, every=0.01)
    watch.wake()
    assert watch.latest(since=0.0, until=clock() + SOON)

    clock.ahead += UNASKED + 1
    left = sum(1 for _ in iter(partial(asked.acquire, timeout=0.1), False))
    assert left < 100, "it was asked every 10 ms"

    watch.wake()
    assert asked.acquire(timeout=SOON)
    watch.stop()


def test_one_that_was_woken_for_good_asks_on_until_it_is_stopped(clock: Clock) -> None:
    asked = threading.Semaphore(0)
    watch = BackgroundQuery(asked.release, clock=clock, every=0.01)
    watch.wake(until_stopped=True)
    watch.wake()
    clock.ahead += UNASKED + 1

    assert all(asked.acquire(timeout=SOON) for _ in range(10))

    watch.stop()
    assert sum(1 for _ in iter(partial(asked.acquire, timeout=0.1), False)) < 100


def test_where_it_takes_two_answers_one_is_none(clock: Clock) -> None:
    numbers = itertools.count(1)
    watch = BackgroundQuery(lambda: next(numbers), clock=clock, every=0.01, kept=2)
    watch.wake()
    first, second = watch.latest(since=0.0, until=clock() + SOON)
    assert second == first + 1
    watch.stop()


def test_how_long_the_first_answer_takes_is_told_before_it_is_there(clock: Clock) -> None:
    free = threading.Event()
    watch = BackgroundQuery(lambda: free.wait(SOON), clock=clock, every=0.01)
    watch.wake()
    assert 2.0 < watch.seconds_until_result(3.0) <= 3.0

    clock.ahead += 4.0
    assert watch.seconds_until_result(3.0) == 0.0

    clock.ahead = 0.0
    free.set()
    assert watch.latest(since=0.0, until=clock() + SOON)
    assert watch.seconds_until_result(3.0) == 0.0
    watch.stop()


def test_it_is_told_however_long_it_goes_on(clock: Clock) -> None:
    free = threading.Event()
    watch = BackgroundQuery(lambda: free.wait(SOON), clock=clock, every=0.01)
    watch.wake(until_stopped=True)

    assert 2.0 < watch.seconds_until_result(3.0) <= 3.0

    free.set()
    watch.stop()
