"""Where each value of a TOML file stands, however many lines it takes."""

from __future__ import annotations

import tomllib

import pytest

from pvefleet.fleet.toml_lines import statements, value_at, value_text


@pytest.mark.parametrize(
    ("text", "places"),
    [
        ("\n# a\na = 1  # b\n[t]\nb.c = 2", [(3, 3, "a"), (4, 4, "t"), (5, 5, "t.b.c")]),
        ("a = [ # [\n 1, # ]\n 2 ]\nb = 1", [(1, 3, "a"), (4, 4, "b")]),
        ('a = """one \\\n\n  two"""\nb = 1', [(1, 3, "a"), (4, 4, "b")]),
        ("a = '''\n''x\n[t]\n'''\nb = 1", [(1, 4, "a"), (5, 5, "b")]),
        ("[[j]]\na = 1\n[[j]]\na = 2", [(1, 1, "j.0"), (2, 2, "j.0.a"), (3, 3, "j.1"), (4, 4, "j.1.a")]),
        ('["x = y"]\n"=" = 1', [(1, 1, "x = y"), (2, 2, "x = y.=")]),
    ],
)
def test_every_statement_has_its_lines_keys_and_value(text: str, places: list[tuple[int, int, str]]) -> None:
    found = list(statements(text))

    assert [(one.first, one.last, ".".join(one.path)) for one in found] == places
    document = tomllib.loads(text)
    assert all(value_at(document, one.path) == one.value for one in found if one.value is not None)


@pytest.mark.parametrize(
    "value", ["a", 'a "b"', "C:\\Users", "it's\n\\", 1, -1.5, True, [], ["a", [1]], {}, {"a b": 1}]
)
def test_a_value_is_written_as_it_is_read(value: object) -> None:
    assert tomllib.loads(f"a = {value_text(value)}") == {"a": value}
