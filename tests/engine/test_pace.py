"""When a run of many lanes looks next."""

from __future__ import annotations

import pytest

from pvefleet.engine.poll_pacing import PollPacer


def paced(*, further: int, seconds: float = 3.0, took: float = 0.5) -> PollPacer:
    """A run that began at 100 s and had its first look after so many seconds, at so many lanes that had ended."""
    pace = PollPacer()
    pace.record_action(100.0)
    pace.record_poll(began=100.0 + seconds, ended=100.0 + seconds + took, advanced=further)
    return pace


def test_the_first_look_is_at_once_and_what_was_begun_first_gets_time_to_end() -> None:
    pace = PollPacer()
    assert pace.next_delay(100.0, waiting=60, ahead=True) == 0.0

    pace.record_action(100.0)
    pace.record_action(101.0)
    assert pace.next_delay(100.5, waiting=60, ahead=True) == 1.5


@pytest.mark.parametrize(
    ("waiting", "further", "seconds"),
    [
        pytest.param(48, 30, 3.36, id="a third of them will be left"),
        pytest.param(200, 30, 4.0, id="an operator wants to see how it gets on"),
        pytest.param(12, 30, 1.2, id="all will have ended"),
        pytest.param(24, 30, 2.0, id="not more often than without"),
        pytest.param(60, 0, 2.0, id="nobody knows how long they take"),
    ],
)
def test_where_the_nodes_go_on_without_us_it_looks_when(waiting: int, further: int, seconds: float) -> None:
    assert paced(further=further).next_delay(103.5, waiting=waiting, ahead=True) == pytest.approx(seconds)


def test_at_the_first_look_those_at_work_count_as_well() -> None:
    pace = PollPacer()
    pace.record_action(100.0, running_tasks=8)
    pace.record_poll(began=102.0, ended=102.2, advanced=24)

    assert pace.next_delay(102.2, waiting=72, ahead=True) == pytest.approx(72 / 16 * 0.7)
    pace.record_poll(began=105.0, ended=105.2, advanced=45)
    assert pace.next_delay(105.2, waiting=72, ahead=True) == pytest.approx(72 / 15 * 0.7)


def test_where_looks_take_long_more_is_left_for_that_time() -> None:
    assert paced(further=30, took=0.7).next_delay(103.7, waiting=36, ahead=True) == pytest.approx(3.6 - 2 * 0.7)


def test_where_a_node_waits_for_us_it_is_not_kept_waiting() -> None:
    assert paced(further=30).next_delay(103.5, waiting=200, ahead=False) == 2.0


def test_no_more_than_half_of_the_time_is_spent_looking() -> None:
    assert paced(further=30, took=5.0).next_delay(108.0, waiting=12, ahead=True) == 5.0
