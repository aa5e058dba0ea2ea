"""Test every parser fixture against its golden file. Adding fixture files adds a test."""

from __future__ import annotations

import json

import jc
import pytest

import parsers
from parsers.errors import ParseError
from tests.parsers.cases import FIXTURES, Case, invalid_cases, valid_cases


@pytest.mark.parametrize("case", valid_cases(), ids=str)
def test_parser_result_for_each_fixture_matches_its_golden_file(case: Case, write_golden: bool) -> None:
    # The results are compared as text, because 1 == True == 1.0 in Python.
    result = json.dumps(case.module.parse(case.text), indent=1, ensure_ascii=False) + "\n"
    golden = case.sibling_file(".json")
    if write_golden and not golden.exists():
        golden.write_text(result)
    assert result == golden.read_text()


@pytest.mark.parametrize("case", valid_cases(), ids=str)
def test_jc_parse_accepts_each_parser_module_and_returns_the_same_result(case: Case) -> None:
    assert jc.parse(case.module, case.text, quiet=True) == case.module.parse(case.text)


@pytest.mark.parametrize("case", valid_cases(), ids=str)
def test_raw_parser_result_contains_only_strings_and_none(case: Case) -> None:
    assert {type(leaf) for leaf in _leaves(case.module.parse(case.text, raw=True))} <= {str, type(None)}


@pytest.mark.parametrize("case", invalid_cases(), ids=str)
def test_parser_rejects_each_invalid_fixture_with_the_expected_reason(case: Case) -> None:
    with pytest.raises(ParseError) as refusal:
        case.module.parse(case.text)
    assert case.sibling_file(".why").read_text().strip() in str(refusal.value)
    assert refusal.value.parser == case.parser


def test_every_parser_has_both_valid_and_invalid_fixtures() -> None:
    assert {case.parser for case in valid_cases()} == set(parsers.names())
    assert {case.parser for case in invalid_cases()} == set(parsers.names())


def test_every_valid_parser_fixture_records_the_command_that_produced_it() -> None:
    assert [str(case) for case in valid_cases() if not case.sibling_file(".cmd").read_text().strip()] == []


def test_every_parser_fixture_file_has_its_companion_file() -> None:
    needed = {".json": ".out", ".cmd": ".out", ".out": ".json", ".why": ".bad", ".bad": ".why"}
    files = [Case(path) for path in FIXTURES.glob("*/*") if path.is_file() and path.name != "README.md"]
    assert [str(case) for case in files if not case.sibling_file(needed[case.path.suffix]).exists()] == []


def test_every_parser_provides_jc_metadata_and_documents_its_schema() -> None:
    for name in parsers.names():
        info = jc.parser_info(parsers.get(name), documentation=True)
        assert name in info["name"].replace("-", "_")
        assert info["description"]
        assert info["tags"] in (("command",), ("file",))
        assert "Schema::" in info["documentation"]


def _leaves(value: object) -> list[object]:
    if isinstance(value, dict):
        return [leaf for item in value.values() for leaf in _leaves(item)]
    if isinstance(value, list):
        return [leaf for item in value for leaf in _leaves(item)]
    return [value]
