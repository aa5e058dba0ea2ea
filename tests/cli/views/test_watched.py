"""Test the screen of a watched report: its first and last lines stay visible, and changed lines are marked."""

from __future__ import annotations

from pvefleet.cli.views.watch_screen import changed_lines, fit_to_screen

REPORT = ["OK  lab", "", *(f"row {at}" for at in range(20)), "next: x"]


def screen(rows: int, marks: list[bool] | None = None, *, newest_last: bool = False, columns: int = 80) -> list[str]:
    return fit_to_screen(REPORT, marks or [False] * len(REPORT), rows=rows, columns=columns, newest_last=newest_last)


def test_watch_screen_shows_the_complete_report_when_it_fits() -> None:
    assert screen(23) == [f"  {line}" for line in REPORT]


def test_watch_screen_replaces_middle_lines_with_a_count_when_the_report_is_too_tall() -> None:
    assert screen(6) == ["  OK  lab", "  ", "  row 0", "  row 1", "  ... 18 more lines", "  next: x"]
    assert screen(6, newest_last=True) == [
        "  OK  lab",
        "  ... 18 more lines",
        "  row 17",
        "  row 18",
        "  row 19",
        "  next: x",
    ]
    assert screen(2) == ["  OK  lab", "  ... 21 more lines", "  next: x"], (
        "the first and last lines must always be shown"
    )


def test_watch_screen_counts_each_terminal_row_of_a_wrapped_line() -> None:
    assert len(fit_to_screen(["a", "b" * 100, "c", "d"], [False] * 4, rows=4, columns=40, newest_last=False)) == 3


def test_watch_screen_marks_visible_changes_and_counts_hidden_ones() -> None:
    marks = [False] * 10 + [True] * 3 + [False] * 10

    assert "  ... 18 more lines, 3 of them changed" in screen(6, marks)
    assert screen(23, marks)[10] == "> row 8"


def test_watch_does_not_mark_differences_in_times_spacing_or_colours_as_changes() -> None:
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


def test_watch_marks_modified_and_new_lines_as_changed() -> None:
    before = ["pve01  online", "pve02  online", "", "same", "same"]

    assert changed_lines(["pve01  online", "pve02  offline", "", "", "same", "same", "same"], before) == [
        *(False, True, False, False),
        *(False, False, True),
    ]
