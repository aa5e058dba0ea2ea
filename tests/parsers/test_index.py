"""Test that the parsers package lists every parser module and imports each lazily, and test ParseError's text."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

import parsers
from parsers import qm_list
from parsers.errors import ParseError


def test_parser_index_lists_every_parser_module_in_the_package() -> None:
    directory = Path(parsers.__file__).parent
    stems = {path.stem for path in directory.glob("[a-z]*.py")} - {"errors", "jcbridge", "records"}
    assert set(parsers.names()) == stems


def test_importing_the_parsers_package_imports_no_parser_module() -> None:
    script = "import sys, parsers; print([name for name in sys.modules if name.startswith('parsers.')])"
    root = Path(parsers.__file__).parents[1]
    result = subprocess.run([sys.executable, "-c", script], cwd=root, capture_output=True, text=True, check=True)
    assert result.stdout.strip() == "[]"


def test_parser_lookup_by_name_returns_the_module() -> None:
    assert parsers.get("qm_list") is qm_list
    assert qm_list.read("") == ()


@pytest.mark.parametrize("name", ["no_such_parser", "errors", "_source", "jcbridge", "records"])
def test_parser_lookup_raises_key_error_for_unknown_names_and_helper_modules(name: str) -> None:
    with pytest.raises(KeyError):
        parsers.get(name)


def test_parse_error_message_has_the_parser_line_number_reason_and_excerpt() -> None:
    error = ParseError("qm_list", "not a line of qm list", "  100 web", 7)
    assert str(error) == "qm_list line 7: not a line of qm list: '  100 web'"


def test_parse_error_truncates_its_excerpt_to_200_characters() -> None:
    error = ParseError("qm_list", "too long", "x" * 500)
    assert len(error.excerpt) == 200
    assert error.excerpt.endswith("…")
