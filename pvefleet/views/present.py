"""The one door to standard output: a report goes in, a table or a JSON document comes out."""

from __future__ import annotations

import json
import os
import re
import sys
from collections.abc import Callable, Iterable, Iterator
from itertools import chain
from typing import TYPE_CHECKING, Any, TextIO

from pvefleet.core.errors import Undelivered
from pvefleet.views.local_time import with_local_times
from pvefleet.views.output import Output
from pvefleet.views.plain import document, event_line
from pvefleet.views.untrusted_text import cleaned, one_line

if TYPE_CHECKING:
    from rich.console import Console

    Views = Callable[[Any], Callable[[Any, Console], Iterable[None] | None]]
    """What gives the function that prints a report on a console; one that prints very much pauses now and then."""

_HOME = "\x1b[H"
_END_OF_LINE = "\x1b[K\n"
_CLEAR_BELOW = "\x1b[J"
_COLOUR = re.compile(r"\x1b\[[0-9;]*m")


def present(
    report: Any,
    views: Views,
    *,
    output: Output = Output.TABLES,
    one_line: bool = False,
    cluster: str = "",
    taken_at: str = "",
    out: TextIO | None = None,
    width: int | None = None,
) -> None:
    """Print *report* as one JSON document, as its view does, or its names alone.

    Args:
        one_line: print the document on one line: it is the last of a series.
        cluster, taken_at: what the document says of these where the report does not.
        out: standard output by default.
        width: columns of the tables; the terminal's by default.
    """
    out = out or sys.stdout
    if output is not Output.JSON:
        _write(_text(report, views, out, output, width), out)
        return
    _write(_json(report, out, one_line=one_line, cluster=cluster, taken_at=taken_at), out)
    # A document that is a list has no room for them.
    for aside in getattr(report, "asides", ()):
        present_aside(aside)


def present_page(report: Any, page: Callable[[Any], str]) -> None:
    """Print *report* as HTML, in ASCII: it is the same page whatever the terminal's encoding is."""
    _write([page(cleaned(report)).encode("ascii", "xmlcharrefreplace").decode()], sys.stdout)


def present_aside(text: str) -> None:
    """Print what has to be known beside the result."""
    sys.stderr.write(f"note  {one_line(with_local_times(text))}\n")


def present_next(report: Any, views: Views, *, output: Output, cluster: str = "", taken_at: str = "") -> bool:
    """Print one report of a series, as one line of JSON or as its view does; say whether anybody still reads."""
    out = sys.stdout
    if output is Output.JSON:
        return _write(_json(report, out, one_line=True, cluster=cluster, taken_at=taken_at), out)
    return _write(_text(report, views, out, output), out)


def has_a_screen(output: Output) -> bool:
    """Can one report be printed over another in this form? On a terminal, as tables."""
    return output in (Output.TABLES, Output.WIDE) and sys.stdout.isatty()


def present_in_place(report: Any, views: Views, *, output: Output, before: Any = None) -> None:
    """Print a report over the one *before*, on a terminal, with a sign at each line that does not say the same."""
    from pvefleet.views import watched
    from pvefleet.views.console import console
    from pvefleet.views.headline import headline

    out = sys.stdout
    size = console(out).size

    def lines(one: Any) -> list[str]:
        return "".join(_text(one, views, out, output, max(1, size.width - watched.MARGIN))).splitlines()

    now = lines(report)
    shown = watched.on_screen(
        now,
        watched.changed(now, now if before is None else lines(before)),
        # The cursor stands in the last row.
        rows=size.height - 1,
        columns=size.width,
        newest_last=headline(report) is None,
    )
    _write(chain([_HOME], (f"{line}{_END_OF_LINE}" for line in shown), [_CLEAR_BELOW]), out)


def present_plan(plan: Any, views: Views) -> None:
    """Print a plan that is about to be asked about, on standard error: standard output is for the result."""
    sys.stderr.writelines(_text(plan, views, sys.stderr))
    sys.stderr.flush()


def print_event(event: Any) -> None:
    """Print one event of a running change as one line of JSON, at once."""
    _write([_encodable(f"{event_line(event)}\n", sys.stdout)], sys.stdout)


def _encodable(text: str, out: TextIO) -> str:
    """Return a JSON text with what *out* cannot show written as JSON's own escapes."""
    try:
        text.encode(out.encoding or "utf-8")
    except UnicodeEncodeError:
        # Only strings hold anything but ASCII.
        text = "".join(char if char.isascii() else json.dumps(char)[1:-1] for char in text)
    return text


def _json(report: Any, out: TextIO, *, one_line: bool, cluster: str, taken_at: str) -> Iterator[str]:
    parts = document(report, one_line=one_line, cluster=cluster, taken_at=taken_at)
    return (_encodable(part, out) for part in parts)


def _text(
    report: Any, views: Views, out: TextIO, output: Output = Output.TABLES, width: int | None = None
) -> Iterator[str]:
    if output is Output.NAME:
        yield from (f"{one_line(name)}\n" for name in report.names)
        return
    from pvefleet.views.console import console, print_left_out
    from pvefleet.views.heading import print_headline, print_next
    from pvefleet.views.headline import headline

    target = console(out, width, wide=output is Output.WIDE)
    # It would ask for the terminal's size again with every line.
    target.size = target.size
    shown = cleaned(report)
    head = headline(shown)

    def pauses() -> Iterator[bool]:
        if head:
            print_headline(head, target)
            target.print()
        for _ in views(report)(shown, target) or ():
            yield True
        print_left_out(target)
        if head and head.next:
            target.print()
            print_next(head, target)
        yield False

    printing = pauses()
    more = True
    while more:
        with target.capture() as captured:
            more = next(printing)
        # Tables pad their last column; blanks at the end of a line only get in the way of whoever copies or diffs it.
        yield "".join(f"{_trimmed(row)}\n" for row in captured.get().splitlines())


def _trimmed(row: str) -> str:
    """Return *row* without the blanks that have nothing but blanks and ends of colours behind them."""
    colours = ""
    while True:
        row = row.rstrip()
        start = row.rfind("\x1b") if row.endswith("m") else -1
        if start < 0 or _COLOUR.fullmatch(row, start) is None:
            return row + colours
        row, colours = row[:start], row[start:] + colours


def _write(parts: Iterable[str], out: TextIO) -> bool:
    """Write a text. The reader (head, less) may leave: what it wanted, it has. Any other failure is one.

    Return whether anybody still reads.
    """
    try:
        out.writelines(parts)
        out.flush()
    except OSError as error:
        # What is still buffered cannot be written either: Python must not find it at exit, and complain.
        os.dup2(os.open(os.devnull, os.O_WRONLY), out.fileno())
        if not isinstance(error, BrokenPipeError):
            raise Undelivered(f"cannot write the output: {error.strerror}") from error
        return False
    return True
