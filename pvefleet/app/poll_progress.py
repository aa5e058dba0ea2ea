"""What an operator sees while a report or a plan is being made: who has answered, and who is waited for."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, nullcontext
from functools import partial
from itertools import islice
from typing import Any

from pvefleet.fleet.fleet import Fleet
from pvefleet.views.live_line import live_line
from pvefleet.views.waiting import waiting_line

_NO_SCREEN = ("dumb", "unknown")
"""Terminals, by ``TERM``, on which nothing can be taken away again."""


def shown_meanwhile(body: Callable[[], Any], fleet: Fleet) -> Callable[[], Any]:
    """Return *body* with a live line while its first report is being made; whoever watches has that to look at then."""
    lines = iter([partial(_line, fleet)])

    def reported() -> Any:
        line = next(lines, nullcontext)
        with line():
            made = body()
        return _first_shown(made, line) if isinstance(made, Iterator) else made

    return reported


def _first_shown(reports: Iterator[Any], line: Callable[[], AbstractContextManager[None]]) -> Iterator[Any]:
    with line():
        first = tuple(islice(reports, 1))
    yield from first
    yield from reports


def _line(fleet: Fleet) -> AbstractContextManager[None]:
    if fleet.environment.variables.get("TERM") in _NO_SCREEN:
        return nullcontext()

    def text(seconds: float, room: int) -> str:
        now = fleet.waits.now()
        return waiting_line(
            asked=len(now.asked),
            answered=now.answered,
            awaited=now.awaited,
            sought=now.sought,
            busy=now.busy,
            seconds=seconds,
            room=room,
        )

    return live_line(text, fleet.environment.monotonic)
