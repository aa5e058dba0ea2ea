"""What operators have stored still opens, and means what it meant."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from tests.released.files import KEPT, READERS, meaning
from tests.support.scenarios.released_files import lost

STORED = [(release, name) for release in KEPT for name in READERS if (release / name).exists()]


def test_the_releases_have_a_file_of_every_format() -> None:
    assert {name for _, name in STORED} == set(READERS)


@pytest.mark.slow
@pytest.mark.parametrize(("release", "name"), STORED, ids=lambda value: getattr(value, "name", value))
def test_a_file_means_what_it_meant(release: Path, name: str) -> None:
    before = json.loads((release / f"{name}.json").read_text())

    assert list(lost(before, meaning(release / name))) == []
