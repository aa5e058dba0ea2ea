"""Tests when a run with many lanes polls next."""

from __future__ import annotations

import pytest

from pvefleet.engine.poll_pacing import PollPacer


def pacer_after_first_poll(*, advanced: int, seconds: float = 3.0, poll_seconds: float = 0.5) -> PollPacer:
    """Return the pacer of a run that started at 100 s and first polled after *seconds*, advancing some lanes."""
    pacer = PollPacer()
    pacer.record_action(100.0)
    pacer.record_poll(began=100.0 + seconds, ended=100.0 + seconds + poll_seconds, advanced=advanced)
    return pacer


def test_the_first_poll_is_immediate_and_the_next_is_timed_from_the_first_action() -> None:
    pacer = PollPacer()
    assert pacer.next_delay(100.0, waiting=60, ahead=True) == 0.0

    pacer.record_action(100.0)
    pacer.record_action(101.0)
    assert pacer.next_delay(100.5, waiting=60, ahead=True) == 1.5


@pytest.mark.parametrize(
    ("waiting", "advanced", "seconds"),
    [
        pytest.param(48, 30, 3.36, id="poll when a third of the tasks remain"),
        pytest.param(200, 30, 4.0, id="maximum delay"),
        pytest.param(12, 30, 1.2, id="poll when all tasks have ended"),
        pytest.param(24, 30, 2.0, id="minimum delay"),
        pytest.param(60, 0, 2.0, id="unknown completion rate"),
    ],
)
def test_the_poll_delay_for_queued_tasks_follows_their_completion_rate(
    waiting: int, advanced: int, seconds: float
) -> None:
    assert pacer_after_first_poll(advanced=advanced).next_delay(103.5, waiting=waiting, ahead=True) == pytest.approx(
        seconds
    )


def test_running_tasks_count_towards_the_completion_rate_only_at_the_first_poll() -> None:
    pacer = PollPacer()
    pacer.record_action(100.0, running_tasks=8)
    pacer.record_poll(began=102.0, ended=102.2, advanced=24)

    assert pacer.next_delay(102.2, waiting=72, ahead=True) == pytest.approx(72 / 16 * 0.7)
    pacer.record_poll(began=105.0, ended=105.2, advanced=45)
    assert pacer.next_delay(105.2, waiting=72, ahead=True) == pytest.approx(72 / 15 * 0.7)


def test_a_slow_poll_starts_earlier_so_that_the_task_queues_do_not_run_empty() -> None:
    assert pacer_after_first_poll(advanced=30, poll_seconds=0.7).next_delay(
        103.7, waiting=36, ahead=True
    ) == pytest.approx(3.6 - 2 * 0.7)


def test_the_poll_delay_is_two_seconds_while_tasks_still_await_submission() -> None:
    assert pacer_after_first_poll(advanced=30).next_delay(103.5, waiting=200, ahead=False) == 2.0


def test_a_run_spends_at_most_half_of_its_time_polling() -> None:
    assert pacer_after_first_poll(advanced=30, poll_seconds=5.0).next_delay(108.0, waiting=12, ahead=True) == 5.0
