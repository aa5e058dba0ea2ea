"""Tests for finding the line of a key in a TOML file."""

from __future__ import annotations

from pathlib import Path

import pytest

from pvefleet.transport.toml_lines import Keys, key_text, location


@pytest.mark.parametrize(
    ("text", "keys", "line"),
    [
        ("\n# c = 1\nc = 1\n[t]\nb.c = 2", ("t", "b", "c"), 5),
        ("x = 1\na = [ # [\n 1, # ]\n 2 ]\nb = 1", ("a",), 2),
        ("a = [\n 1,\n 2,\n]\nb = 1", ("a", 1), 3),
        ('a = """one \\\n\n  two"""\nb = 1', ("b",), 4),
        ("a = '''\nb = 1\n[t]\n'''\nb = 1", ("b",), 5),
        ("p = { command = [\n 'a',\n 'b',\n] }\nb = 1", ("b",), 5),
        ("[[j]]\na = 1\n[[j]]\na = 2", ("j", 1, "a"), 4),
        ("[[j]]\na = 1\n[[j]]\nb = 2", ("j", 1, "a"), 3),
        ('["x = y"]\r\n"=" = 1\r\n', ("x = y", "="), 2),
    ],
)
def test_location_is_the_line_of_the_key_or_of_the_table_that_lacks_it(
    tmp_path: Path, text: str, keys: Keys, line: int
) -> None:
    (file := tmp_path / "f").write_text(text)

    assert location(file, keys) == f"{file}: line {line}"


@pytest.mark.parametrize("text", ["b = 1", "b = [[\n1,\n2,\n3,\n]]\na = 1", "a = 1\n" + "#" * 200_000])
def test_location_has_no_line_if_the_line_cannot_be_found(tmp_path: Path, text: str) -> None:
    (file := tmp_path / "f").write_text(text)

    assert location(file, ("a",)) == str(file)


def test_key_in_a_message_shows_invisible_characters_and_counts_entries_from_one() -> None:
    assert key_text(("copies", 0, "a\u00a0\x1b")) == 'copies."a\\u00a0\\u001b" (entry 1)'
