"""The terminal console: width, colors, and helpers that print tables, hints, commands and errors."""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import Any, TextIO

from rich.console import Console, ConsoleOptions, RenderResult
from rich.padding import Padding
from rich.table import Table
from rich.text import Text
from rich.theme import Theme

from pvefleet.cli.views.cluster_selection import with_cluster_selection, with_selection_in
from pvefleet.cli.views.next_line import split_next_line
from pvefleet.cli.views.output import PARENT_CLUSTER
from pvefleet.cli.views.untrusted_text import sanitized
from pvefleet.cli.views.wrapping import wrap_prose
from pvefleet.core.advice import Fix, Hint, NextStep, fix_parts, fix_text, hint_steps, hint_text, with_safe_end

_THEME = Theme(
    {
        "good": "green",
        "warn": "yellow",
        "bad": "bold red",
        "unseen": "dim",
        "title": "bold",
        "hint": "cyan",
    },
    inherit=False,
)
_PIPED_WIDTH = 200
"""The width if the output is not a terminal, so that nothing is truncated for a program that reads it."""


_ALL_COLUMNS = 1_000_000


class Screen(Console):
    """A console that knows whether tables must show all columns, and records hidden columns and printed fixes.

    Text is always wrapped at the console's width.
    """

    def __init__(self, *, wide: bool, **options: Any) -> None:
        super().__init__(**options)
        self.wide = wide
        self.hidden_columns: dict[str, None] = {}
        self.shown_fixes: dict[NextStep, str] = {}

    def show_cursor(self, show: bool = True) -> bool:  # noqa: ARG002
        """Do nothing. A live display hides the cursor, and Ctrl-Z, SIGTERM or ``exec`` would leave it hidden."""
        return False


def console(out: TextIO, width: int | None = None, *, wide: bool = False) -> Screen:
    """Return a console on *out* that uses color only on a terminal and never interprets markup.

    Its width is *width*, else ``COLUMNS``, else the terminal's width. With *wide*, tables show all columns.

    This reads a private attribute: rich has no public way to report whether its width came from ``COLUMNS``, and views
    may not read the process's environment.
    """
    options = {"highlight": False, "markup": False, "emoji": False, "soft_wrap": False}
    screen = Screen(wide=wide, width=width, file=out, theme=_THEME, **options)
    if width is None and not screen.is_terminal and "COLUMNS" not in screen._environ:
        screen.width = _PIPED_WIDTH
    return screen


def shows_all_columns(console: Console) -> bool:
    """Check whether tables must show all columns, regardless of the terminal's width."""
    return isinstance(console, Screen) and console.wide


def max_table_width(console: Console) -> int:
    """Return the maximum width of a table, in characters."""
    return _ALL_COLUMNS if shows_all_columns(console) else console.width


@dataclass(frozen=True, slots=True)
class _FullWidthTable:
    """Renders a table at the maximum table width."""

    table: Table

    def __rich_console__(self, console: Console, options: ConsoleOptions) -> RenderResult:
        yield from console.render(self.table, options.update(width=max_table_width(console)))


def print_table(table: Table, console: Console) -> None:
    """Print a table whose cells contain several colors. Use :mod:`.rows` for all other tables."""
    console.print(_FullWidthTable(table), soft_wrap=shows_all_columns(console))


def record_hidden_columns(console: Console, headings: Iterable[str]) -> None:
    """Record that the columns with these *headings* were hidden for lack of space."""
    if isinstance(console, Screen):
        # A column without a heading is empty in this table.
        console.hidden_columns |= dict.fromkeys(filter(None, headings))


def record_shown_fix(console: Console, fix: Fix, code: str) -> None:
    """Record that the *fix* of the finding *code* is on the screen, so that the last line need not repeat it."""
    if isinstance(console, Screen):
        console.shown_fixes = dict.fromkeys(fix, code) | console.shown_fixes


def print_hidden_columns(console: Console) -> bool:
    """Print the names of the columns hidden since the last call, and return whether there were any."""
    if not isinstance(console, Screen) or not console.hidden_columns:
        return False
    names = ", ".join(console.hidden_columns)
    print_labeled("hidden columns: ", "unseen", Text(f"{names}; --wide shows all", "unseen"), console)
    console.hidden_columns.clear()
    return True


def print_labeled(lead: str, style: str, text: Text, console: Console) -> None:
    """Print *text* after the label *lead*, with continuation lines indented to the start of the text.

    A label that leaves too little space, such as a long path, gets a line of its own.
    """
    if len(lead) > console.width * 3 // 4 and len(lead) + text.cell_len > console.width:
        console.print(Text(lead.rstrip(), style), soft_wrap=True)
        lead = "  "
    width = max(1, console.width - len(lead))
    if text.cell_len <= width and text.plain.isprintable() and not text.plain.endswith(" "):
        # Fast path: almost no line needs wrapping, which is the slowest part of printing.
        console.print(Text.assemble((lead, style), text), no_wrap=True)
        return
    for number, line in enumerate(wrap_prose(text, width)):
        # A single long word gets less indentation if it then fits.
        spare = console.width - line.cell_len
        indent = spare if 0 <= spare < len(lead) and " " not in line.plain else len(lead)
        console.print(Text.assemble((" " * indent if number else lead, style), line), soft_wrap=True)


def indented(text: Text, columns: int) -> Padding:
    """Return *text* with every line indented by *columns*."""
    return Padding(text, (0, 0, 0, columns))


def table(*headings: str) -> Table:
    """Return an empty table without borders. Only a column without a heading may wrap."""
    result = Table(box=None, pad_edge=False, header_style="title", padding=(0, 2, 0, 0))
    for heading in headings:
        result.add_column(heading, no_wrap=heading != "")
    return result


def print_command(command: str, console: Console, *, lead: str = "  ", style: str = "hint") -> None:
    """Print a command line without inserting line breaks, so that it can be pasted however long it is."""
    console.print(Text.assemble((lead, style), with_cluster_selection(command)), soft_wrap=True)


def print_steps(lead: str, steps: Fix, console: Console, *, style: str = "hint", own_line: bool = False) -> None:
    """Print *steps*. A command gets its own line if asked to, or if the whole text does not fit on one line."""
    steps = with_selection_in(steps)
    parts, text = fix_parts(steps), fix_text(steps)
    if parts and parts[-1][1] and (len(parts) == 1 or (not own_line and len(lead) + len(text) <= console.width)):
        print_command(text, console, lead=lead, style=style)
        return
    for number, (part, is_command) in enumerate(parts):
        label = " " * len(lead) if number else lead
        if is_command:
            print_command(part, console, lead=label, style=style)
        else:
            print_message(label, style, Text(part), console)


def print_advice(lead: str, hint: Hint, console: Console, *, style: str = "hint", own_line: bool = False) -> None:
    """Print a hint or a note. See :func:`print_steps` for steps with a command."""
    steps = hint_steps(hint)
    if any(step.command for step in steps):
        print_steps(lead, steps, console, style=style, own_line=own_line)
    else:
        print_message(lead, style, Text(hint_text(steps)), console)


def print_next_steps(steps: Fix, console: Console, translate: Callable[[str], str] = str) -> None:
    """Print the ``next:`` line, if there are *steps*. Within a runbook, which prints its own, they are a hint."""
    if steps:
        print_hidden_columns(console)
    _print_ending(steps, console, hint_lead="hint: ", is_hint=False, translate=translate)


def _print_ending(
    steps: Fix, console: Console, *, hint_lead: str, is_hint: bool, translate: Callable[[str], str] = str
) -> None:
    """Print the last lines of a screen. Steps that accept a risk are a hint, and a safe ``next:`` line follows them."""
    steps = with_safe_end(steps)
    accepting = [number for number, step in enumerate(steps, 1) if step.accepted_codes]
    hint_count = max(accepting, default=len(steps) if is_hint else 0)
    if hint_count:
        print_advice(hint_lead, steps[:hint_count], console, own_line=True)
    lead, steps = "next: " if PARENT_CLUSTER.get() is None else "hint: ", steps[hint_count:]
    if not (steps and steps[-1].command):
        print_steps(lead, steps, console)
        return
    above, line = split_next_line(steps, console.shown_fixes if isinstance(console, Screen) else {}, translate)
    print_steps(hint_lead, above, console)
    print_command(line, console, lead=lead)


def print_message(lead: str, style: str, text: Text, console: Console) -> None:
    """Print an error, a note or advice. It is wrapped only on a terminal, so that grep finds all of it in a log."""
    if console.is_terminal:
        print_labeled(lead, style, text, console)
    else:
        console.print(Text.assemble((lead, style), text), soft_wrap=True)


def print_error(message: str, hint: Hint = ()) -> None:
    """Print an error message and a hint to standard error. The label is red on a terminal."""
    target = console(sys.stderr)
    print_message("error: ", "bad", Text(sanitized(message)), target)
    _print_ending(sanitized(hint_steps(hint)), target, hint_lead="  hint: ", is_hint=True)
