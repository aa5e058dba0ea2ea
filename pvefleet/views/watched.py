"""A report on the screen of whoever watches it: whole lines, never more than fit, and a sign where one has changed."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Sequence

from rich.cells import cell_len

MARGIN = 2
"""Columns in front of each line, for the sign."""
_CHANGED = ">"
_COLOUR = re.compile(r"\x1b\[[0-9;]*m")
_TICKS = re.compile(
    r"""\d{4}-\d\d-\d\d[T\ ]\d\d:[\d:]+(?:Z|[+-]\d\d:\d\d)?  # when it was read
      | \d\d-\d\d\ \d\d:\d\d                        # when something is next
      | (?:\b\d+(?:\.\d+)?\ ?(?:ms|s|m|h|d)\b\ ?)+  # how long ago
    """,
    re.VERBOSE,
)
"""What goes on by itself while nothing happens."""


def changed(now: Sequence[str], before: Sequence[str]) -> list[bool]:
    """Return for each line whether the look *before* said the same nowhere, whatever colours, widths and clocks do."""
    known = Counter(map(_said, before))
    marks = []
    for line in map(_said, now):
        marks.append(bool(line) and not known[line])
        known[line] -= known[line] > 0
    return marks


def _said(line: str) -> str:
    return " ".join(_TICKS.sub("#", _COLOUR.sub("", line)).split())


def on_screen(lines: Sequence[str], marks: Sequence[bool], *, rows: int, columns: int, newest_last: bool) -> list[str]:
    """Return the lines with their signs; where they take more than *rows*, their middle is one line that counts them.

    The first and the last one always stay. Of the others those at the top do, or, with *newest_last*, at the end.
    """
    shown = [f"{_CHANGED if mark else ' ':{MARGIN}}{line}" for line, mark in zip(lines, marks, strict=True)]
    heights = [max(1, -(-cell_len(_COLOUR.sub("", line)) // columns)) for line in shown]
    if sum(heights) <= rows:
        return shown
    first, last = 1, len(shown) - 1
    left = rows - heights[0] - heights[-1] - 1
    while first < last and (height := heights[last - 1 if newest_last else first]) <= left:
        left -= height
        first, last = (first, last - 1) if newest_last else (first + 1, last)
    news = sum(marks[first:last])
    more = f"{'':{MARGIN}}... {last - first} more lines" + (f", {news} of them changed" if news else "")
    return [*shown[:first], more, *shown[last:]]
