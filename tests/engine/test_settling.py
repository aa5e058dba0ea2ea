"""How often a step that is waited for is looked at."""

from __future__ import annotations

import pytest

from pvefleet.cluster.verdict import unmet
from pvefleet.engine.procedure import Step
from pvefleet.engine.settling import Settling
from tests.support.world import World


@pytest.mark.parametrize(
    ("waited", "look", "pause"),
    [(0.3, 0.3, 0.1), (2.0, 0.3, 0.1), (3.0, 0.3, 0.5), (10.0, 0.3, 0.9), (60.0, 0.3, 3.0), (60.0, 4.0, 5.0)],
)
def test_a_long_wait_leaves_the_nodes_most_of_their_time(waited: float, look: float, pause: float) -> None:
    settling = Settling(Step("a", "a", (), (), (), 100.0), (lambda _: unmet("not yet"),), start=0.0, within=100.0)

    assert settling.judge(World(1).facts(), began=waited - look, now=waited) is None
    assert settling.pause(waited) == pytest.approx(pause)
