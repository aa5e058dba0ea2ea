"""Derive from a run's journal when each step waited, acted and ended."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from datetime import datetime

from pvefleet.engine.journal import Entry
from pvefleet.engine.reports.timeline import Span
from pvefleet.engine.state_machine import Phase


def unix_time(stamp: str) -> int:
    """Convert a journal timestamp to Unix time."""
    return int(datetime.fromisoformat(stamp).timestamp())


def step_spans(entries: Sequence[Entry], titles: Mapping[str, str], began: int) -> Iterator[Span]:
    """Yield a span for each attempt at each step. A span starts at the entry before the attempt's first entry."""
    running: dict[str, tuple[int, int]] = {}
    previous = 0
    for entry in (entry for entry in entries if entry.phase != Phase.RESULT):
        at = max(0, unix_time(entry.at) - began)
        if entry.step and entry.phase == Phase.INTENT:
            running.setdefault(entry.step, (min(previous, at), at))
        elif entry.step:
            begun, acted = running.pop(entry.step, (min(previous, at), None))
            yield Span(entry.step, titles.get(entry.step, entry.step), begun, acted, at, entry.phase, entry.reason)
        previous = at
    for step, (begun, acted) in running.items():
        yield Span(step, titles.get(step, step), begun, acted, max(previous, acted), Phase.INTENT.value, "")
