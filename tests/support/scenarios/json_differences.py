"""Compare a released JSON document with the current one."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any


def removed_or_changed_values(before: Any, now: Any, where: str = "") -> Iterator[str]:
    """Yield a description of each value that was removed or changed. New keys are allowed."""
    if isinstance(before, dict) and isinstance(now, dict):
        for key, value in before.items():
            yield from removed_or_changed_values(value, now.get(key, "gone"), f"{where}.{key}")
    elif isinstance(before, list) and isinstance(now, list) and len(before) == len(now):
        for index, (old, new) in enumerate(zip(before, now, strict=True)):
            yield from removed_or_changed_values(old, new, f"{where}[{index}]")
    elif before != now:
        yield f"{where} was {before!r}, is {now!r}"
