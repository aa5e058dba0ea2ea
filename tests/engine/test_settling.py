"""Tests the polling interval while a step waits for its goal, and the duration that the step reports."""

from __future__ import annotations

from dataclasses import replace

import pytest

from pvefleet.engine.commands import Command
from pvefleet.engine.settling import Settling
from pvefleet.engine.steps import ActionStep
from pvefleet.model.verdict import MET, unmet
from tests.support.in_memory.world import World

STEP = ActionStep(
    id="a", title="a", gate=(), act=(Command("pve01", ("true",), 5.0),), done=(lambda _: MET,), timeout=100.0
)


@pytest.mark.parametrize(
    ("waited", "poll_seconds", "delay"),
    [(0.3, 0.3, 0.1), (2.0, 0.3, 0.1), (3.0, 0.3, 0.5), (10.0, 0.3, 0.9), (60.0, 0.3, 3.0), (60.0, 4.0, 5.0)],
)
def test_the_poll_interval_of_a_waiting_step_grows_with_wait_time_and_poll_duration(
    waited: float, poll_seconds: float, delay: float
) -> None:
    settling = Settling(STEP, (lambda _: unmet("not yet"),), start=0.0, timeout=100.0)

    assert settling.evaluate(World(1).facts(), began=waited - poll_seconds, now=waited) is None
    assert settling.next_delay(waited) == pytest.approx(delay)


@pytest.mark.parametrize(
    ("timed", "began", "expected"), [(False, 0.0, ""), (True, 0.0, "within 2.0 s"), (True, 1.5, "after 1.5 s")]
)
def test_a_timed_step_reports_a_duration_even_if_the_first_poll_finds_it_done(
    timed: bool, began: float, expected: str
) -> None:
    settling = Settling(replace(STEP, timed=timed), (), start=0.0, timeout=100.0, stable_for=3.0)

    assert settling.evaluate(World(1).facts(), began=began, now=2.0) is None
    assert settling.evaluate(World(1).facts(), began=4.0, now=5.0).why == expected


def test_the_minimum_poll_interval_applies_while_waiting_but_not_in_a_stability_period() -> None:
    waiting = Settling(STEP, (lambda _: unmet("not yet"),), start=0.0, timeout=100.0)
    stabilizing = Settling(STEP, (), start=0.0, timeout=100.0, stable_for=30.0)
    for settling in (waiting, stabilizing):
        settling.evaluate(World(1).facts(), began=0.0, now=0.3)

    assert (waiting.next_delay(0.3, 4.0), stabilizing.next_delay(0.3, 4.0)) == (4.0, 1.0)
