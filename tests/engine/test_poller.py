"""Tests when the poller reuses cached facts and when it must poll again."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

from pvefleet.engine.poller import MAX_CACHE_AGE, Poller
from pvefleet.facts.guests.listing import GUESTS
from pvefleet.facts.pve.ha import HA
from pvefleet.facts.runs.detached import TASKS
from tests.support.in_memory.stage import Stage
from tests.support.in_memory.world import World

BOTH = frozenset({HA, TASKS})


def test_cached_facts_are_reused_only_while_fresh_and_for_the_sections_read(tmp_path: Path) -> None:
    stage = Stage(tmp_path / "stage", World(2))
    poller = Poller(stage.process("one").run_context())

    assert poller.cached(frozenset()) is None
    facts = poller.poll(BOTH)
    assert poller.cached(frozenset({TASKS})) is facts
    assert poller.cached(BOTH | {GUESTS}) is None

    stage.advance_time(MAX_CACHE_AGE)
    assert poller.cached(BOTH) is None


def test_cached_facts_are_rejected_if_another_run_may_have_acted_since_the_poll_began(tmp_path: Path) -> None:
    stage = Stage(tmp_path / "stage", World(2))
    poller = Poller(stage.process("one").run_context())
    facts = poller.poll(BOTH)
    stage.advance_time(0.2)

    assert poller.cached(BOTH, idle_seconds=0.3) is facts
    assert poller.cached(BOTH, idle_seconds=0.2) is None


def test_cached_facts_are_discarded_after_invalidation_or_a_failed_poll(tmp_path: Path) -> None:
    site = Stage(tmp_path / "stage", World(2)).process("one").run_context()
    poller = Poller(site)

    poller.poll(BOTH)
    poller.invalidate()
    assert poller.cached(BOTH) is None

    poller.poll(BOTH)
    poller.context = replace(site, observe=lambda _sections: 1 / 0)
    try:
        poller.poll(BOTH)
    except ZeroDivisionError:
        assert poller.cached(BOTH) is None
