"""Test how table columns are truncated, hidden or wrapped on a narrow terminal, and in which order."""

from __future__ import annotations

import io

from pvefleet.cli.views.console import console, print_hidden_columns
from pvefleet.cli.views.rows import Column, print_rows


def rows(columns: list[Column], width: int, *lines: tuple[str, ...], wide: bool = False) -> str:
    out = io.StringIO()
    target = console(out, width, wide=wide)
    print_rows(columns, lines, target)
    print_hidden_columns(target)
    return out.getvalue()


NAMED = Column("NAME")
SIZE = Column("SIZE", right=True, shrink_order=1, hide_if_cut=True)
NOTE = Column("NOTE", shrink_order=2, free_text=True)
SOURCE = Column("FROM", shrink_order=3)


def test_table_cells_are_aligned_left_or_right_in_columns() -> None:
    assert rows([NAMED, SIZE], 30, ("a", "1"), ("aa", "22")) == "NAME  SIZE\na        1\naa      22\n"


def test_table_columns_shrink_in_priority_order_and_hidden_columns_are_named() -> None:
    columns, line = [NAMED, SIZE, NOTE, SOURCE], ("a" * 10, "12345", "b" * 20, "c" * 12)

    assert rows(columns, 80, line).splitlines()[1] == f"{'a' * 10}  12345  {'b' * 20}  {'c' * 12}"
    assert rows(columns, 50, line).splitlines()[1] == f"{'a' * 10}  12345  {'b' * 20}  {'c' * 8}…"
    assert rows(columns, 45, line).splitlines()[1] == f"{'a' * 10}  12345  {'b' * 15}…  {'c' * 7}…"
    assert (
        rows(columns, 40, line)
        == f"NAME         SIZE  FROM\n{'a' * 10}  12345  {'c' * 12}\nhidden columns: NOTE; --wide shows all\n"
    )
    assert rows(columns, 20, line).startswith(f"NAME        FROM\n{'a' * 10}  {'c' * 7}…\nhidden columns:")


def test_hiding_a_wide_table_column_makes_space_for_a_previously_hidden_column() -> None:
    columns = [
        NAMED,
        Column("ID", shrink_order=2, hide_if_cut=True),
        Column("ADDRESS", shrink_order=1, hide_if_cut=True),
    ]

    assert rows(columns, 24, ("a", "12", "10.77.0.1  10.78.0.1")).startswith(
        "NAME  ID\na     12\nhidden columns: ADDRESS;"
    )


def test_table_column_that_cannot_shrink_wraps_over_several_lines() -> None:
    assert rows([NAMED, Column("NODE")], 16, ("a-name-of-many-words", "pve01")) == (
        "NAME       NODE\na-name-of  pve01\n-many-wor\nds\n"
    )
    assert (
        rows([Column("SAYS"), Column("SO")], 14, ("vm:1 vm:2 apart", "yes")) == "SAYS       SO\nvm:1 vm:2  yes\napart\n"
    )


def test_narrow_table_moves_the_reason_below_its_row_before_hiding_other_columns() -> None:
    columns = [NAMED, SIZE, Column("WHY", shrink_order=2, below=True)]
    lines = ("a", "12", "no space left on device"), ("b", "3", "")

    assert rows(columns, 40, *lines) == ("NAME  SIZE  WHY\na       12  no space left on device\nb        3\n")
    assert rows(columns, 24, *lines) == "NAME  SIZE\na       12\n      no space left on\n      device\nb        3\n"


def test_empty_table_column_is_omitted_and_not_reported_as_hidden() -> None:
    assert rows([NAMED, SIZE, NOTE], 10, ("a", "1", "-"), ("b", "2", "")) == "NAME  SIZE\na        1\nb        2\n"


def test_wide_option_shows_all_table_columns_regardless_of_terminal_width() -> None:
    line = ("a" * 30, "1", "b" * 30, "-")

    assert rows([NAMED, SIZE, NOTE, SOURCE], 20, line, wide=True) == (
        f"NAME{' ' * 28}SIZE  NOTE{' ' * 28}FROM\n{'a' * 30}     1  {'b' * 30}  -\n"
    )
