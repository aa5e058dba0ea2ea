"""Check that the interface that the manual of the last release shows is still there."""

from __future__ import annotations

import json

import pytest

from tests.released import offered
from tests.released.files import LAST_RELEASE, RELEASES
from tests.released.python_api import signature_lines


def removed(before: set[str], now: set[str]) -> list[str]:
    return sorted(before - now)


def test_only_the_last_release_has_a_snapshot_of_the_interface() -> None:
    assert list(RELEASES.glob("*/schemas")) == [LAST_RELEASE / "schemas"]


@pytest.mark.parametrize("name", offered.LINES)
def test_no_task_option_name_or_key_of_the_last_release_is_removed(name: str) -> None:
    before = set((LAST_RELEASE / f"{name}.txt").read_text().splitlines())

    assert removed(before, set(offered.LINES[name]())) == []


@pytest.mark.slow
def test_json_schemas_keep_all_keys_types_and_values_of_the_last_release() -> None:
    now = offered.schemas()
    before = {path.stem: path.read_text() for path in (LAST_RELEASE / "schemas").iterdir()}
    assert removed(set(before), set(now)) == []

    for name, text in before.items():
        keys, expected = (set(offered.document_keys(json.loads(schema))) for schema in (now[name], text))
        assert removed(expected, keys) == [], name


def test_api_compatibility_check_detects_breaking_signature_changes_but_allows_new_options() -> None:
    before = set(signature_lines("read", lambda text, raw=False: (text, raw)))
    breaking = (
        lambda data, raw=False: (data, raw),
        lambda text, raw=True: (text, raw),
        lambda text, *, raw=False: (text, raw),
        lambda text, raw=False, *, node: (text, raw, node),
    )

    assert before <= set(signature_lines("read", lambda text, raw=False, node="": (text, raw, node)))
    assert all(removed(before, set(signature_lines("read", function))) for function in breaking)


def test_schema_compatibility_check_detects_removed_keys_and_values_but_allows_additions() -> None:
    base = {"type": "object", "required": ["a"], "properties": {"a": {"$ref": "#/$defs/A"}, "b": {"type": "integer"}}}
    before = {**base, "$defs": {"A": {"type": "string", "enum": ["x", "y"]}}}
    wider = {"a": {"enum": ["x", "y", "z"], "type": "string"}, "b": {"type": "number"}, "c": {"type": "null"}}
    narrower = {"a": {"enum": ["x"], "type": "string"}}

    expected = set(offered.document_keys(before))

    assert removed(expected, set(offered.document_keys({**base, "properties": wider}))) == []
    assert removed(expected, set(offered.document_keys({"type": "object", "properties": narrower}))) == [
        ".a = y",
        ".a is always there",
        ".b: integer",
    ]
