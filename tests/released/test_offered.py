"""Check that no released task, option, exit code, finding code, JSON key or parser key has been removed."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from tests.released import offered
from tests.released.files import RELEASE_DIRECTORIES
from tests.released.python_api import signature_lines

NOT_YET_OFFERED = dict.fromkeys(("3c29f6f", "82c1e515"), ("python", "metrics", "webhook"))
LISTS = [
    (release, name)
    for release in RELEASE_DIRECTORIES
    for name in offered.LINES
    if name not in NOT_YET_OFFERED.get(release.name, ())
]


def removed(before: set[str], now: set[str]) -> list[str]:
    return sorted(before - now)


@pytest.mark.parametrize(("release", "name"), LISTS, ids=lambda value: getattr(value, "name", value))
def test_no_task_option_name_or_key_of_an_earlier_release_is_removed(release: Path, name: str) -> None:
    before = set((release / f"{name}.txt").read_text().splitlines())

    assert removed(before, set(offered.LINES[name]())) == []


@pytest.mark.slow
@pytest.mark.parametrize("release", RELEASE_DIRECTORIES, ids=lambda path: path.name)
def test_json_schemas_keep_all_keys_types_and_values_of_earlier_releases(release: Path) -> None:
    now = offered.schemas()
    before = {path.stem: path.read_text() for path in (release / "schemas").iterdir()}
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
