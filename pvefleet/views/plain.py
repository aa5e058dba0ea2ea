"""Reports as JSON: one document, the same keys always, unknown values as null."""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator, Mapping
from enum import Enum
from itertools import chain, islice
from typing import Any

from pvefleet.core.stored_names import kind_name, stored_keys

VERSION = 1
"""Raised when a key changes its meaning or goes away; new keys do not raise it."""
_AT_ONCE = 20_000


def document(report: Any, *, one_line: bool = False, cluster: str = "", taken_at: str = "") -> Iterator[str]:
    """Yield the JSON text of *report* and a line end, in parts; its kind and format version first, its exit code last.

    Every document has *cluster*, *taken_at* and findings: these here where the report has no fields for them. One that
    names a field as ``listed`` is that field's list and nothing else.
    """
    indent = None if one_line else 2
    encoder = json.JSONEncoder(indent=indent, ensure_ascii=False, default=_one_level, check_circular=False)
    chunks = chain(encoder.iterencode(_whole(report, {"cluster": cluster, "taken_at": taken_at, "findings": []})), "\n")
    return iter(lambda: "".join(islice(chunks, _AT_ONCE)), "")


def event_line(event: Any) -> str:
    """Return an event of a running change on one line: it has a kind and no exit code."""
    return json.dumps(_head(event) | _one_level(event), ensure_ascii=False, default=_one_level)


def _whole(report: Any, otherwise: dict[str, Any]) -> Any:
    if listed := getattr(report, "listed", ""):
        return getattr(report, listed)
    plain = _one_level(report)
    plain.pop("exit_code", None)
    missing = {key: value for key, value in otherwise.items() if key not in plain}
    return _head(report) | missing | plain | {"exit_code": int(report.exit_code)}


def _head(value: Any) -> dict[str, Any]:
    return {"kind": kind_name(type(value)), "version": VERSION}


def _one_level(value: Any) -> Any:
    """Return what JSON has no form for as something that it has one for, or that is made of such."""
    kind: Any = type(value)
    if keys := stored_keys(kind):
        return {key: getattr(value, name) for key, name in keys.items()}
    if isinstance(value, Enum):
        return value.value
    if isinstance(value, Mapping):
        return {str(key): one for key, one in value.items()}
    if isinstance(value, Iterable):
        return _Array(value)
    raise TypeError(f"{kind.__name__} has no JSON form")


class _Array(list[Any]):
    """What is made whenever one goes through it: json takes lists alone, and asks first if there is anything in one."""

    def __init__(self, items: Iterable[Any]) -> None:
        super().__init__(islice(items, 1))
        self._items = items

    def __iter__(self) -> Iterator[Any]:
        return iter(self._items)
