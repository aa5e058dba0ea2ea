"""Looks at a cluster: when one serves again, and when another is due."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

from pvefleet.engine.observations import FRESH, Looks
from pvefleet.facts.detached import TASKS
from pvefleet.facts.guests import GUESTS
from pvefleet.facts.ha import HA
from tests.support.stage import Stage, restarts
from tests.support.world import World

BOTH = frozenset({HA, TASKS})


def test_a_look_serves_again_for_a_moment_for_what_it_has_read(tmp_path: Path) -> None:
    stage = Stage(tmp_path / "stage", World(2), restarts)
    looks = Looks(stage.process("one").site())

    assert looks.last(frozenset()) is None
    facts = looks.new(BOTH)
    assert looks.last(frozenset({TASKS})) is facts
    assert looks.last(BOTH | {GUESTS}) is None

    stage.pass_time(FRESH)
    assert looks.last(BOTH) is None


def test_where_somebody_else_may_have_done_something_it_has_to_have_begun_since(tmp_path: Path) -> None:
    stage = Stage(tmp_path / "stage", World(2), restarts)
    looks = Looks(stage.process("one").site())
    facts = looks.new(BOTH)
    stage.pass_time(0.2)

    assert looks.last(BOTH, calm=0.3) is facts
    assert looks.last(BOTH, calm=0.2) is None


def test_it_says_nothing_any_more_once_something_is_done_or_a_new_one_has_failed(tmp_path: Path) -> None:
    site = Stage(tmp_path / "stage", World(2), restarts).process("one").site()
    looks = Looks(site)

    looks.new(BOTH)
    looks.outdate()
    assert looks.last(BOTH) is None

    looks.new(BOTH)
    looks.site = replace(site, observe=lambda _sections: 1 / 0)
    try:
        looks.new(BOTH)
    except ZeroDivisionError:
        assert looks.last(BOTH) is None
