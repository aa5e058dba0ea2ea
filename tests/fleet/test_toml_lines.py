"""Tests for locating the lines of each statement in a TOML file, and for formatting a value as TOML."""

from __future__ import annotations

import tomllib

import pytest

from pvefleet.fleet.toml_lines import statements, value_at, value_text


@pytest.mark.parametrize(
    ("text", "locations"),
    [
        ("\n# a\na = 1  # b\n[t]\nb.c = 2", [(3, 3, "a"), (4, 4, "t"), (5, 5, "t.b.c")]),
        ("a = [ # [\n 1, # ]\n 2 ]\nb = 1", [(1, 3, "a"), (4, 4, "b")]),
        ('a = """one \\\n\n  two"""\nb = 1', [(1, 3, "a"), (4, 4, "b")]),
        ("a = '''\n''x\n[t]\n'''\nb = 1", [(1, 4, "a"), (5, 5, "b")]),
        ("[[j]]\na = 1\n[[j]]\na = 2", [(1, 1, "j.0"), (2, 2, "j.0.a"), (3, 3, "j.1"), (4, 4, "j.1.a")]),
        ('["x = y"]\n"=" = 1', [(1, 1, "x = y"), (2, 2, "x = y.=")]),
    ],
)
def test_every_toml_statement_is_found_with_its_line_range_key_path_and_value(
    text: str, locations: list[tuple[int, int, str]]
) -> None:
    found = list(statements(text))

    assert [(statement.first, statement.last, ".".join(statement.path)) for statement in found] == locations
    document = tomllib.loads(text)
    assert all(
        value_at(document, statement.path) == statement.value for statement in found if statement.value is not None
    )


@pytest.mark.parametrize(
    "value", ["a", 'a "b"', "C:\\Users", "it's\n\\", 1, -1.5, True, [], ["a", [1]], {}, {"a b": 1}]
)
def test_value_formatted_as_toml_parses_back_unchanged(value: object) -> None:
    assert tomllib.loads(f"a = {value_text(value)}") == {"a": value}
