"""Looks at a cluster: when one serves again, and when another is due."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

from pvefleet.engine.poller import MAX_CACHE_AGE, Poller
from pvefleet.facts.detached import TASKS
from pvefleet.facts.guests import GUESTS
from pvefleet.facts.ha import HA
from tests.support.stage import Stage, restarts
from tests.support.world import World

BOTH = frozenset({HA, TASKS})


def test_a_look_serves_again_for_a_moment_for_what_it_has_read(tmp_path: Path) -> None:
    stage = Stage(tmp_path / "stage", World(2), restarts)
    looks = Poller(stage.process("one").site())

    assert looks.cached(frozenset()) is None
    facts = looks.poll(BOTH)
    assert looks.cached(frozenset({TASKS})) is facts
    assert looks.cached(BOTH | {GUESTS}) is None

    stage.pass_time(MAX_CACHE_AGE)
    assert looks.cached(BOTH) is None


def test_where_somebody_else_may_have_done_something_it_has_to_have_begun_since(tmp_path: Path) -> None:
    stage = Stage(tmp_path / "stage", World(2), restarts)
    looks = Poller(stage.process("one").site())
    facts = looks.poll(BOTH)
    stage.pass_time(0.2)

    assert looks.cached(BOTH, idle_seconds=0.3) is facts
    assert looks.cached(BOTH, idle_seconds=0.2) is None


def test_it_says_nothing_any_more_once_something_is_done_or_a_new_one_has_failed(tmp_path: Path) -> None:
    site = Stage(tmp_path / "stage", World(2), restarts).process("one").site()
    looks = Poller(site)

    looks.poll(BOTH)
    looks.invalidate()
    assert looks.cached(BOTH) is None

    looks.poll(BOTH)
    looks.context = replace(site, observe=lambda _sections: 1 / 0)
    try:
        looks.poll(BOTH)
    except ZeroDivisionError:
        assert looks.cached(BOTH) is None
