"""Setup and helpers that tests/released/test_files.py shares with other tests."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any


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
