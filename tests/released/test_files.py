"""Check that the files that operators stored with a release can still be read and have the same content."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from tests.released.files import READERS, RELEASE_DIRECTORIES, parsed_content
from tests.support.scenarios.json_differences import removed_or_changed_values

STORED = [(release, name) for release in RELEASE_DIRECTORIES for name in READERS if (release / name).exists()]


def test_every_operator_file_format_has_a_fixture_from_a_release() -> None:
    assert {name for _, name in STORED} == set(READERS)


@pytest.mark.slow
@pytest.mark.parametrize(("release", "name"), STORED, ids=lambda value: getattr(value, "name", value))
def test_operator_file_from_an_earlier_release_is_parsed_to_the_same_values(release: Path, name: str) -> None:
    before = json.loads((release / f"{name}.json").read_text())

    assert list(removed_or_changed_values(before, parsed_content(release / name))) == []
