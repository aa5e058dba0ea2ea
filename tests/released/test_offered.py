"""Nothing that a release offers is lost: tasks, options, exit codes, findings, keys of documents and of parsers."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from tests.released import offered
from tests.released.files import KEPT
from tests.released.python_api import signature_lines

NOT_YET_OFFERED = dict.fromkeys(("3c29f6f", "82c1e515"), ("python", "metrics", "webhook"))
LISTS = [
    (release, name) for release in KEPT for name in offered.LINES if name not in NOT_YET_OFFERED.get(release.name, ())
]


def gone(before: set[str], now: set[str]) -> list[str]:
    return sorted(before - now)


@pytest.mark.parametrize(("release", "name"), LISTS, ids=lambda value: getattr(value, "name", value))
def test_no_task_option_name_or_key_is_lost(release: Path, name: str) -> None:
    before = set((release / f"{name}.txt").read_text().splitlines())

    assert gone(before, set(offered.LINES[name]())) == []


@pytest.mark.slow
@pytest.mark.parametrize("release", KEPT, ids=lambda path: path.name)
def test_documents_have_all_their_keys_types_and_values(release: Path) -> None:
    now = offered.schemas()
    before = {path.stem: path.read_text() for path in (release / "schemas").iterdir()}
    assert gone(set(before), set(now)) == []

    for name, text in before.items():
        keys, wanted = (set(offered.document_keys(json.loads(one))) for one in (now[name], text))
        assert gone(wanted, keys) == [], name


def test_only_a_breaking_change_of_a_signature_removes_a_line() -> None:
    before = set(signature_lines("read", lambda text, raw=False: (text, raw)))
    breaking = (
        lambda data, raw=False: (data, raw),
        lambda text, raw=True: (text, raw),
        lambda text, *, raw=False: (text, raw),
        lambda text, raw=False, *, node: (text, raw, node),
    )

    assert before <= set(signature_lines("read", lambda text, raw=False, node="": (text, raw, node)))
    assert all(gone(before, set(signature_lines("read", function))) for function in breaking)


def test_what_is_lost_of_a_document_is_seen_and_what_is_new_is_no_loss() -> None:
    one = {"type": "object", "required": ["a"], "properties": {"a": {"$ref": "#/$defs/A"}, "b": {"type": "integer"}}}
    before = {**one, "$defs": {"A": {"type": "string", "enum": ["x", "y"]}}}
    wider = {"a": {"enum": ["x", "y", "z"], "type": "string"}, "b": {"type": "number"}, "c": {"type": "null"}}
    narrower = {"a": {"enum": ["x"], "type": "string"}}

    wanted = set(offered.document_keys(before))

    assert gone(wanted, set(offered.document_keys({**one, "properties": wider}))) == []
    assert gone(wanted, set(offered.document_keys({"type": "object", "properties": narrower}))) == [
        ".a = y",
        ".a is always there",
        ".b: integer",
    ]
