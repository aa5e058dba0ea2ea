"""Tests for reading hand-written TOML files. Every mistake fails quickly, with one sentence that names its location."""

from __future__ import annotations

from pathlib import Path

import pytest

from pvefleet.core.errors import UsageError
from pvefleet.transport.toml_file import read_toml

pytestmark = pytest.mark.clocked


def read_error(path: Path, text: str | bytes) -> UsageError:
    path.write_bytes(text if isinstance(text, bytes) else text.encode())
    with pytest.raises(UsageError) as caught:
        read_toml(path)
    assert caught.value.message.startswith(f"{path}: ")
    return caught.value


def test_byte_order_mark_at_the_start_of_a_toml_file_is_ignored(tmp_path: Path) -> None:
    (tmp_path / "f").write_bytes(b"\xef\xbb\xbfkey = 1\r\n")
    assert read_toml(tmp_path / "f") == {"key": 1}


@pytest.mark.parametrize(
    "template", ["{}a = 1", "[{}a]", "t = {{ {}a = 1 }}", "s = '''\n'#'''\n{}a = 1", 's = "\\\\"\n{}a = 1']
)
@pytest.mark.parametrize("part", ["a.", '"a" . '])
def test_key_with_thousands_of_parts_is_refused_before_it_is_parsed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, template: str, part: str
) -> None:
    monkeypatch.delattr("tomllib.loads")

    assert "a key has more than 100 parts" in read_error(tmp_path / "f", template.format(part * 30_000)).message


@pytest.mark.parametrize("template", ["a = 1 # {}", 'a = "\\"{}"', "a = '{}'", 'a = """\n"{}"""', "a = '''\n{}'''"])
def test_sentences_and_decimal_numbers_are_not_counted_as_parts_of_a_key(tmp_path: Path, template: str) -> None:
    (tmp_path / "f").write_text(template.format("Some words. " * 500) + "\nb = [" + "1.5, " * 500 + "]")

    assert list(read_toml(tmp_path / "f")) == ["a", "b"]


def test_toml_file_may_use_carriage_returns_as_line_endings(tmp_path: Path) -> None:
    (tmp_path / "f").write_bytes(b"key = 1\rlist = [\r 1]\r")
    assert read_toml(tmp_path / "f") == {"key": 1, "list": [1]}


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("a = 1\nport = " + "9" * 5000, "line 2: number is too large"),
        ("[t]\nport = 0x" + "f" * 5000, "line 2: number is too large"),
        ("a = '" + "9" * 5000 + "d'", "line 1: number is too large"),
        ("deep = " + "[" * 5000 + "]" * 5000, "tables or lists are nested too deeply"),
        (b"\xef\xbb\xbfa = 1\n\xe9", "line 2: not UTF-8 text"),
        ("a = 1\nb = = 1", "line 2: invalid TOML: "),
        (b"a = 1\n# caf\xe9", "line 2: not UTF-8 text"),
        ("a = 1".encode("utf-16-le"), "line 1: not UTF-8 text"),
        ("a = 1".encode("utf-16"), "line 1: not UTF-8 text"),
        ("a = 1\n" + "#" * 10_000_000, "file is larger than 10 MB"),
    ],
)
def test_oversized_too_deeply_nested_or_malformed_toml_is_a_usage_error(
    tmp_path: Path, text: str | bytes, message: str
) -> None:
    assert message in read_error(tmp_path / "f", text).message


@pytest.mark.parametrize(
    ("line", "column"),
    [("address = 10.0.1.11", 15), ("address: 1", 8), ("address = “x”", 11), ("a\u00a0= 1", 2), ("default = True", 11)],
)
def test_toml_syntax_error_names_the_line_and_column(tmp_path: Path, line: str, column: int) -> None:
    error = read_error(tmp_path / "f", f"list = [\n  1,\n]\n{line}\nb = 2\n")

    assert ": line 4: invalid TOML: " in error.message
    assert error.message.endswith(f"(at column {column})")
    assert "typographic quotes or no-break spaces" in error.hint


def test_unfinished_toml_value_is_reported_in_the_last_line(tmp_path: Path) -> None:
    message = read_error(tmp_path / "f", "a = 1\nb = [1\n\n").message

    assert message.endswith("line 2: invalid TOML: Unclosed array (at the end of the file)")


@pytest.mark.parametrize(
    "text",
    [
        "hunter2 = 1\nhunter2 = 2\n",
        "[hunter2]\n[hunter2]\n",
        "\na = { hunter2 = 1, hunter2 = 2 }\n",
        "hunter2 = {}\nhunter2.a = 1\n",
    ],
)
def test_duplicate_toml_key_is_reported_with_its_line_and_is_not_quoted(tmp_path: Path, text: str) -> None:
    message = read_error(tmp_path / "f", text).message

    assert message == f"{tmp_path / 'f'}: line 2: invalid TOML: a key or table is defined twice"


def test_endless_toml_file_is_refused_at_the_size_limit() -> None:
    with pytest.raises(UsageError, match="/dev/zero: file is larger than 10 MB"):
        read_toml(Path("/dev/zero"))


def test_reading_a_directory_or_a_missing_file_as_toml_is_a_usage_error(tmp_path: Path) -> None:
    for path, message in ((tmp_path, "could not be read: Is a directory"), (tmp_path / "none", "no such file")):
        with pytest.raises(UsageError, match=message):
            read_toml(path)
