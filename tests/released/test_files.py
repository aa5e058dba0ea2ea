"""What operators have stored still opens, and means what it meant."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.released.files import KEPT, READERS, meaning


def lost(before: Any, now: Any, where: str = "") -> Iterator[str]:
    """Yield what is gone or another one; keys that are new are no loss."""
    if isinstance(before, dict) and isinstance(now, dict):
        for key, value in before.items():
            yield from lost(value, now.get(key, "gone"), f"{where}.{key}")
    elif isinstance(before, list) and isinstance(now, list) and len(before) == len(now):
        for at, (old, new) in enumerate(zip(before, now, strict=True)):
            yield from lost(old, new, f"{where}[{at}]")
    elif before != now:
        yield f"{where} was {before!r}, is {now!r}"


STORED = [(release, name) for release in KEPT for name in READERS if (release / name).exists()]


def test_the_releases_have_a_file_of_every_format() -> None:
    assert {name for _, name in STORED} == set(READERS)


@pytest.mark.parametrize(("release", "name"), STORED, ids=lambda value: getattr(value, "name", value))
def test_a_file_means_what_it_meant(release: Path, name: str) -> None:
    before = json.loads((release / f"{name}.json").read_text())

    assert list(lost(before, meaning(release / name))) == []
