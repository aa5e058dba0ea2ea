"""The live line that shows which nodes have responded while a report or a plan is being prepared."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, nullcontext
from functools import partial
from itertools import islice
from typing import Any

from pvefleet.cli.fleet import Fleet
from pvefleet.cli.views.live_line import live_line
from pvefleet.cli.views.waiting import waiting_line

_DUMB_TERMINALS = ("dumb", "unknown")
"""Values of ``TERM`` for terminals that cannot erase a line."""


def with_poll_progress(body: Callable[[], Any], fleet: Fleet) -> Callable[[], Any]:
    """Wrap *body* to show a live line until its first report is ready. Later reports leave the last one visible."""
    lines = iter([partial(_progress_line, fleet)])

    def wrapped() -> Any:
        line = next(lines, nullcontext)
        with line():
            result = body()
        return _with_line_until_first(result, line) if isinstance(result, Iterator) else result

    return wrapped


def _with_line_until_first(reports: Iterator[Any], line: Callable[[], AbstractContextManager[None]]) -> Iterator[Any]:
    with line():
        first = tuple(islice(reports, 1))
    yield from first
    yield from reports


def _progress_line(fleet: Fleet) -> AbstractContextManager[None]:
    if fleet.environment.variables.get("TERM") in _DUMB_TERMINALS:
        return nullcontext()
    clock = fleet.environment.monotonic
    return live_line(lambda seconds, width: waiting_line(fleet.waits.now(), seconds, width), clock)
