"""Print reports as tables, JSON or HTML. All results reach standard output through this module."""

from __future__ import annotations

import json
import os
import re
import sys
from collections.abc import Callable, Iterable, Iterator
from itertools import chain
from typing import TYPE_CHECKING, Any, TextIO

from pvefleet.cli.views.json_output import document, event_line
from pvefleet.cli.views.local_time import with_local_times
from pvefleet.cli.views.output import PLAN_OUTPUT, Output
from pvefleet.cli.views.untrusted_text import sanitized
from pvefleet.core.errors import Undelivered
from pvefleet.core.finding import Severity
from pvefleet.core.formatting import one_line

if TYPE_CHECKING:
    from rich.console import Console

    Views = Callable[[Any], Callable[[Any, Console], Iterable[None] | None]]
    """Returns the function that prints a given report. A function with long output yields to have it written."""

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
) -> bool:
    """Print *report* as JSON, through its view, or as a list of names. Return whether the output is still read.

    Args:
        one_line: print the JSON document on one line, because it belongs to a stream of JSON lines.
        cluster, taken_at: values for the JSON document if the report has no such fields.
        out: standard output by default.
        width: the width of tables; the terminal's width by default.
    """
    out = out or sys.stdout
    if output is not Output.JSON:
        return _write(_text(report, views, out, output, width), out)
    parts = document(report, one_line=one_line, cluster=cluster, taken_at=taken_at)
    has_reader = _write((_encodable(part, out) for part in parts), out)
    # A JSON document that is a list has no place for notes.
    for aside in getattr(report, "asides", ()):
        present_note(aside)
    return has_reader


def present_page(report: Any, page: Callable[[Any], str]) -> None:
    """Print *report* as HTML. The output is ASCII, so that it does not depend on the terminal's encoding."""
    _write([page(sanitized(report)).encode("ascii", "xmlcharrefreplace").decode()], sys.stdout)


def present_note(text: str) -> None:
    """Print a note to standard error. It is wrapped only on a terminal."""
    lead, lines = "note  ", [one_line(with_local_times(text))]
    if sys.stderr.isatty():
        from rich.text import Text

        from pvefleet.cli.views.console import console
        from pvefleet.cli.views.wrapping import wrap_prose

        width = max(1, console(sys.stderr).width - len(lead))
        lines = [line.plain for line in wrap_prose(Text(lines[0]), width)]
    sys.stderr.write(lead + f"\n{' ' * len(lead)}".join(lines) + "\n")


def can_redraw(output: Output) -> bool:
    """Check whether reports can be redrawn in place, which requires tables on a terminal."""
    return output in (Output.TABLES, Output.WIDE) and sys.stdout.isatty()


def present_in_place(report: Any, views: Views, *, output: Output, before: Any = None) -> None:
    """Redraw a report over the report *before* on a terminal, and mark the lines that have changed."""
    from pvefleet.cli.views import watch_screen
    from pvefleet.cli.views.console import console
    from pvefleet.cli.views.headline import headline

    out = sys.stdout
    size = console(out).size

    def lines(one: Any) -> list[str]:
        return "".join(_text(one, views, out, output, max(1, size.width - watch_screen.MARGIN))).splitlines()

    current = lines(report)
    shown = watch_screen.fit_to_screen(
        current,
        watch_screen.changed_lines(current, current if before is None else lines(before)),
        # The cursor occupies the last row.
        rows=size.height - 1,
        columns=size.width,
        newest_last=headline(report) is None,
    )
    _write(chain([_HOME], (f"{line}{_END_OF_LINE}" for line in shown), [_CLEAR_BELOW]), out)


def present_plan(plan: Any, views: Views) -> None:
    """Print a plan before its prompt. It goes to standard error, because standard output is for the result."""
    sys.stderr.writelines(_text(plan, views, sys.stderr, PLAN_OUTPUT.get()))
    sys.stderr.flush()


def print_event(event: Any) -> None:
    """Print and flush one progress event as a line of JSON."""
    _write([_encodable(f"{event_line(event)}\n", sys.stdout)], sys.stdout)


def _encodable(text: str, out: TextIO) -> str:
    """Return a JSON text with its non-ASCII characters escaped if *out* cannot encode them."""
    try:
        text.encode(out.encoding or "utf-8")
    except UnicodeEncodeError:
        # Non-ASCII characters can occur only inside JSON strings.
        text = "".join(char if char.isascii() else json.dumps(char)[1:-1] for char in text)
    return text


def _text(
    report: Any, views: Views, out: TextIO, output: Output = Output.TABLES, width: int | None = None
) -> Iterator[str]:
    if output is Output.NAME:
        yield from (f"{one_line(name)}\n" for name in report.names)
        return
    from pvefleet.cli.views.console import console, print_hidden_columns, print_next_steps
    from pvefleet.cli.views.findings import print_worst_again
    from pvefleet.cli.views.heading import print_headline
    from pvefleet.cli.views.headline import headline

    target = console(out, width, wide=output is Output.WIDE)
    # Fix the size, or rich queries the terminal again for every line.
    target.size = target.size
    shown = sanitized(report)
    head = headline(shown)

    def pauses() -> Iterator[bool]:
        if head:
            print_headline(head, target)
            target.print()
        for _ in views(report)(shown, target) or ():
            yield True
        print_hidden_columns(target)
        if head and head.next:
            yield True
            target.print()
            problems = [finding for finding in getattr(shown, "findings", ()) if finding.severity is not Severity.INFO]
            if out.isatty() and width is None and len(problems) > 1 and rows >= target.height:
                print_worst_again(problems, target)
            print_next_steps(head.next, target)
        yield False

    printing = pauses()
    more, rows = True, 0
    while more:
        with target.capture() as captured:
            more = next(printing)
        rows += len(lines := captured.get().splitlines())
        # Tables pad their last column, and trailing spaces are a nuisance when the output is copied or compared.
        yield "".join(f"{_trimmed(row)}\n" for row in lines)


def _trimmed(row: str) -> str:
    """Return *row* without trailing spaces, including spaces that are followed only by color codes."""
    colours = ""
    while True:
        row = row.rstrip()
        start = row.rfind("\x1b") if row.endswith("m") else -1
        if start < 0 or _COLOUR.fullmatch(row, start) is None:
            return row + colours
        row, colours = row[:start], row[start:] + colours


def _write(parts: Iterable[str], out: TextIO) -> bool:
    """Write *parts*, and return whether the output is still being read.

    A reader such as head or less may exit early, which is not an error. Any other failure raises Undelivered.
    """
    try:
        for part in parts:
            # Otherwise rich flushes it while it renders the next part, and exits with 1 if the pipe is closed.
            print(part, end="", file=out, flush=True)
    except OSError as error:
        # The buffer cannot be written either. Redirect it, so that Python does not report an error at exit.
        os.dup2(os.open(os.devnull, os.O_WRONLY), out.fileno())
        if not isinstance(error, BrokenPipeError):
            raise Undelivered(f"cannot write the output: {error.strerror}") from error
        return False
    return True
