"""Files that people write: what is wrong is said in one sentence that names the place, at once, whatever it is."""

from __future__ import annotations

from pathlib import Path

import pytest

from pvefleet.core.errors import UsageError
from pvefleet.fleet.toml_file import read_toml

pytestmark = pytest.mark.clocked


def refused(path: Path, text: str | bytes) -> UsageError:
    path.write_bytes(text if isinstance(text, bytes) else text.encode())
    with pytest.raises(UsageError) as caught:
        read_toml(path)
    assert caught.value.message.startswith(f"{path}: ")
    return caught.value


def test_a_mark_in_front_of_the_first_line_is_none_of_it(tmp_path: Path) -> None:
    (tmp_path / "f").write_bytes(b"\xef\xbb\xbfkey = 1\r\n")
    assert read_toml(tmp_path / "f") == {"key": 1}


def test_line_ends_may_be_of_any_system(tmp_path: Path) -> None:
    (tmp_path / "f").write_bytes(b"key = 1\rlist = [\r 1]\r")
    assert read_toml(tmp_path / "f") == {"key": 1, "list": [1]}


@pytest.mark.parametrize(
    ("text", "says"),
    [
        ("a = 1\nport = " + "9" * 5000, "line 2: port: number is too large (5000 digits)"),
        ("[t]\nport = 0x" + "f" * 5000, "t.port: number does not fit in 64 bits"),
        ("a = '" + "9" * 5000 + "d'", "a: number has more than 1000 digits"),
        ("a = [[1, -9223372036854775809]]", "a.1.2: number does not fit in 64 bits"),
        ("deep = " + "[" * 500 + "]" * 500, "more than 100 levels deep"),
        ("deep = " + "[" * 101 + "]" * 101, "deep: tables or lists are nested more than 100 levels deep"),
        (".".join(["deep"] * 500) + " = 1", "deep: tables or lists are nested more than 100 levels deep"),
        ("a = 1\nb = = 1", "line 2: invalid TOML: "),
        (b"a = 1\n# caf\xe9", "line 2: not UTF-8 text"),
        ("a = 1".encode("utf-16"), "line 1: not UTF-8 text"),
        ("a = 1\n" + "#" * 10_000_000, "file is larger than 10 MB"),
    ],
)
def test_what_nobody_means(tmp_path: Path, text: str | bytes, says: str) -> None:
    assert says in refused(tmp_path / "f", text).message


@pytest.mark.parametrize(
    ("text", "sign"), [("a\u00a0= 1", "no-break space (U+00A0)"), ("a = “x”", "left double quotation mark (U+201C)")]
)
def test_a_sign_that_only_looks_right_is_named(tmp_path: Path, text: str, sign: str) -> None:
    assert sign in refused(tmp_path / "f", f"# “fine” here\n{text}").hint


@pytest.mark.parametrize(
    ("line", "right"),
    [
        ("address = 10.0.1.11  # the first", 'address = "10.0.1.11"'),
        ("address: 10.0.1.11", 'address = "10.0.1.11"'),
        ('address "10.0.1.11"', 'address = "10.0.1.11"'),
        ('address = "10.0.1.11', 'address = "10.0.1.11"'),
        ('address = "10.0.1.11";', 'address = "10.0.1.11"'),
        ("address = “10.0.1.11”", 'address = "10.0.1.11"'),
        ("links = [10.0.2.11, 10.0.1.11]", 'links = ["10.0.2.11", "10.0.1.11"]'),
        ('links = ["a",', 'links = ["a"]'),
        ("default = True", "default = true"),
        ("port = 022", "port = 22"),
        ('identity = "C:\\Users\\me\\id"', "identity = 'C:\\Users\\me\\id'"),
        ("[clusters.prod", "[clusters.prod]"),
    ],
)
def test_a_line_that_is_none_is_shown_as_it_should_be(tmp_path: Path, line: str, right: str) -> None:
    error = refused(tmp_path / "f", f"a = [\n  1,\n]\n{line}\nb = 2\n")

    assert ": line 4: invalid TOML: " in error.message
    assert error.hint.endswith(f"change line 4 to: {right}")


@pytest.mark.parametrize("line", ["address =", "pve01", "passphrase = secret", "a = { b = c }", "<<<<<<< HEAD"])
def test_nothing_is_proposed_where_nobody_can_tell(tmp_path: Path, line: str) -> None:
    assert refused(tmp_path / "f", line).hint == "put strings in quotes and table names in [brackets]"


def test_what_surrounds_a_file_in_a_chat_is_named(tmp_path: Path) -> None:
    assert "a Markdown code fence, not TOML" in refused(tmp_path / "f", "```toml\na = 1\n```").hint


def test_two_lines_that_say_the_same_are_named_also_with_tables_of_one_name(tmp_path: Path) -> None:
    several = "[[job]]\nid = 1\n[[job]]\nid = 2\n"
    assert ": lines 4 and 5: id is defined twice" in refused(tmp_path / "f", f"{several}id = 3").message


def test_a_file_without_end_is_refused() -> None:
    with pytest.raises(UsageError, match="/dev/zero: file is larger than 10 MB"):
        read_toml(Path("/dev/zero"))


def test_what_is_no_file(tmp_path: Path) -> None:
    for path, says in ((tmp_path, "could not be read: Is a directory"), (tmp_path / "none", "no such file")):
        with pytest.raises(UsageError, match=says):
            read_toml(path)
