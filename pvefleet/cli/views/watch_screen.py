"""Lay out a report that is refreshed in place: only complete lines that fit the screen, with changed lines marked.

``rich.live.Live`` cannot show these reports: it breaks or cuts a command that is wider than the terminal, and drops the
last line, which has the next step, from a report that is too tall.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Sequence

from rich.cells import cell_len

MARGIN = 2
"""Columns reserved in front of each line for the change marker."""
_CHANGED = ">"
_COLOUR = re.compile(r"\x1b\[[0-9;]*m")
_TIMES = re.compile(
    r"""\d{4}-\d\d-\d\d[T\ ]\d\d:[\d:]+(?:Z|[+-]\d\d:\d\d)?  # the time of the poll
      | \d\d-\d\d\ \d\d:\d\d                        # the next scheduled time
      | (?:\b\d+(?:\.\d+)?\ ?(?:ms|s|m|h|d)\b\ ?)+  # an age
    """,
    re.VERBOSE,
)
"""Times and ages, which change even if nothing happens."""


def changed_lines(now: Sequence[str], before: Sequence[str]) -> list[bool]:
    """Return for each line whether it is new compared with *before*, ignoring colors, column widths and times."""
    known = Counter(map(_normalized, before))
    marks = []
    for line in map(_normalized, now):
        marks.append(bool(line) and not known[line])
        known[line] -= known[line] > 0
    return marks


def _normalized(line: str) -> str:
    return " ".join(_TIMES.sub("#", _COLOUR.sub("", line)).split())


def fit_to_screen(
    lines: Sequence[str], marks: Sequence[bool], *, rows: int, columns: int, newest_last: bool
) -> list[str]:
    """Return the lines with their markers. If they exceed *rows*, replace some with a line that counts them.

    The first and last lines are always kept, and so are all lines of the next step if they fit. Of the others, the top
    lines are kept, or with *newest_last* the bottom.
    """
    shown = [f"{_CHANGED if mark else ' ':{MARGIN}}{line}" for line, mark in zip(lines, marks, strict=True)]
    heights = [max(1, -(-cell_len(_COLOUR.sub("", line)) // columns)) for line in shown]
    if sum(heights) <= rows:
        return shown
    first, last = 1, len(shown) - 1
    advice = next((number for number in range(last, 0, -1) if _normalized(lines[number]).startswith("next: ")), last)
    if not newest_last and heights[0] + 1 + sum(heights[advice:]) <= rows:
        last = advice
    free_rows = rows - heights[0] - sum(heights[last:]) - 1
    while first < last and (height := heights[last - 1 if newest_last else first]) <= free_rows:
        free_rows -= height
        first, last = (first, last - 1) if newest_last else (first + 1, last)
    hidden_changes = sum(marks[first:last])
    more = f"{'':{MARGIN}}... {last - first} more lines" + (
        f", {hidden_changes} of them changed" if hidden_changes else ""
    )
    return [*shown[:first], more, *shown[last:]]
