"""A report that is watched: its first and its last line stay on the screen, and what has changed has a sign."""

from __future__ import annotations

from pvefleet.views.watch_screen import changed_lines, fit_to_screen

REPORT = ["OK  lab", "", *(f"row {at}" for at in range(20)), "next: x"]


def screen(rows: int, marks: list[bool] | None = None, *, newest_last: bool = False, columns: int = 80) -> list[str]:
    return fit_to_screen(REPORT, marks or [False] * len(REPORT), rows=rows, columns=columns, newest_last=newest_last)


def test_what_fits_is_shown_whole() -> None:
    assert screen(23) == [f"  {line}" for line in REPORT]


def test_the_middle_gives_way_and_is_counted() -> None:
    assert screen(6) == ["  OK  lab", "  ", "  row 0", "  row 1", "  ... 18 more lines", "  next: x"]
    assert screen(6, newest_last=True) == [
        "  OK  lab",
        "  ... 18 more lines",
        "  row 17",
        "  row 18",
        "  row 19",
        "  next: x",
    ]
    assert screen(2) == ["  OK  lab", "  ... 21 more lines", "  next: x"], "the two say it even where nothing else can"


def test_a_line_that_a_terminal_wraps_takes_as_many_rows() -> None:
    assert len(fit_to_screen(["a", "b" * 100, "c", "d"], [False] * 4, rows=4, columns=40, newest_last=False)) == 3


def test_changes_that_are_not_shown_are_counted() -> None:
    marks = [False] * 10 + [True] * 3 + [False] * 10

    assert "  ... 18 more lines, 3 of them changed" in screen(6, marks)
    assert screen(23, marks)[10] == "> row 8"


def test_clocks_widths_and_colours_are_no_change() -> None:
    before = [
        "Read  3 of 3 nodes, 2026-11-21T03:21:04Z",
        "pve01  online  9h 59m",
        "100-0  ok  5m  11-18 12:15",
        "3s ago",
    ]
    now = [
        "Read  3 of 3 nodes, 2026-11-21T03:21:09Z",
        "\x1b[32mpve01\x1b[0m  online  10h 0m",
        "100-0   ok  20m  11-18 12:30",
        "8s ago",
    ]

    assert changed_lines(now, before) == [False] * 4


def test_what_says_something_else_or_was_not_there_is_a_change() -> None:
    before = ["pve01  online", "pve02  online", "", "same", "same"]

    assert changed_lines(["pve01  online", "pve02  offline", "", "", "same", "same", "same"], before) == [
        *(False, True, False, False),
        *(False, False, True),
    ]
