"""When each step of a run waited, acted and ended, by its journal."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from datetime import datetime

from pvefleet.cluster.timeline import Span
from pvefleet.engine.drive import Phase
from pvefleet.engine.journal import Entry


def moment(stamp: str) -> int:
    """Return a journal's time in seconds since the epoch."""
    return int(datetime.fromisoformat(stamp).timestamp())


def spans(entries: Sequence[Entry], titles: Mapping[str, str], began: int) -> Iterator[Span]:
    """Yield each attempt at each step. Its turn had come with the last entry before its first one."""
    under_way: dict[str, tuple[int, int]] = {}
    before = 0
    for entry in (one for one in entries if one.phase != Phase.RESULT):
        at = max(0, moment(entry.at) - began)
        if entry.step and entry.phase == Phase.INTENT:
            under_way.setdefault(entry.step, (min(before, at), at))
        elif entry.step:
            begun, acted = under_way.pop(entry.step, (min(before, at), None))
            yield Span(entry.step, titles.get(entry.step, entry.step), begun, acted, at, entry.phase, entry.reason)
        before = at
    for step, (begun, acted) in under_way.items():
        yield Span(step, titles.get(step, step), begun, acted, max(before, acted), Phase.INTENT.value, "")
