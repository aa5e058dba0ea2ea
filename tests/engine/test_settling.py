"""How often a step that is waited for is looked at."""

from __future__ import annotations

from dataclasses import replace

import pytest

from pvefleet.cluster.verdict import unmet
from pvefleet.engine.procedure import Step
from pvefleet.engine.settling import Settling
from tests.support.world import World

STEP = Step(id="a", title="a", gate=(), act=(), done=(), timeout=100.0)


@pytest.mark.parametrize(
    ("waited", "look", "pause"),
    [(0.3, 0.3, 0.1), (2.0, 0.3, 0.1), (3.0, 0.3, 0.5), (10.0, 0.3, 0.9), (60.0, 0.3, 3.0), (60.0, 4.0, 5.0)],
)
def test_a_long_wait_leaves_the_nodes_most_of_their_time(waited: float, look: float, pause: float) -> None:
    settling = Settling(STEP, (lambda _: unmet("not yet"),), start=0.0, timeout=100.0)

    assert settling.evaluate(World(1).facts(), began=waited - look, now=waited) is None
    assert settling.next_delay(waited) == pytest.approx(pause)


@pytest.mark.parametrize(
    ("timed", "began", "said"), [(False, 0.0, ""), (True, 0.0, "within 2.0 s"), (True, 1.5, "after 1.5 s")]
)
def test_a_step_that_measures_tells_a_time_even_if_the_first_look_finds_it_done(
    timed: bool, began: float, said: str
) -> None:
    settling = Settling(replace(STEP, timed=timed), (), start=0.0, timeout=100.0, stable_for=3.0)

    assert settling.evaluate(World(1).facts(), began=began, now=2.0) is None
    assert settling.evaluate(World(1).facts(), began=4.0, now=5.0).why == said


def test_weak_nodes_are_spared_while_one_waits_and_watched_as_closely_while_all_has_to_stay_well() -> None:
    waiting = Settling(STEP, (lambda _: unmet("not yet"),), start=0.0, timeout=100.0)
    holding = Settling(STEP, (), start=0.0, timeout=100.0, stable_for=30.0)
    for settling in (waiting, holding):
        settling.evaluate(World(1).facts(), began=0.0, now=0.3)

    assert (waiting.next_delay(0.3, 4.0), holding.next_delay(0.3, 4.0)) == (4.0, 1.0)
