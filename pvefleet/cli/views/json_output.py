"""Reports as JSON: one document that always has the same keys, with null for unknown values."""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator, Mapping
from enum import Enum
from itertools import chain, islice
from typing import Any

from pvefleet.cli.views.cluster_selection import json_with_cluster_selection
from pvefleet.core.stored_names import kind_name, stored_keys

VERSION = 1
"""Increase this when a key changes its meaning or is removed, but not when a key is added."""
_CHUNKS_PER_WRITE = 20_000


def document(report: Any, *, one_line: bool = False, cluster: str = "", taken_at: str = "") -> Iterator[str]:
    """Yield the JSON text of *report* in chunks, ending with a newline.

    The kind and format version come first, and the exit code last. Every document has a cluster, a time and findings;
    *cluster* and *taken_at* are used if the report has no such fields. If the report's ``listed`` attribute names a
    field, the document is only that field's list.
    """
    indent = None if one_line else 2
    encoder = json.JSONEncoder(indent=indent, ensure_ascii=False, default=_one_level, check_circular=False)
    chunks = chain(
        encoder.iterencode(_top_level(report, {"cluster": cluster, "taken_at": taken_at, "findings": []})), "\n"
    )
    return iter(lambda: "".join(islice(chunks, _CHUNKS_PER_WRITE)), "")


def event_line(event: Any) -> str:
    """Return a progress event as one line of JSON, which has a kind but no exit code."""
    return json.dumps(_head(event) | _one_level(event), ensure_ascii=False, default=_one_level)


def _top_level(report: Any, defaults: dict[str, Any]) -> Any:
    if listed := getattr(report, "listed", ""):
        return getattr(report, listed)
    plain = _one_level(report)
    plain.pop("exit_code", None)
    missing = {key: value for key, value in defaults.items() if key not in plain}
    return _head(report) | missing | plain | {"exit_code": int(report.exit_code)}


def _head(value: Any) -> dict[str, Any]:
    return {"kind": kind_name(type(value)), "version": VERSION}


def _one_level(value: Any) -> Any:
    """Convert one level of a value that json cannot encode. The encoder calls this again for nested values."""
    kind: Any = type(value)
    if keys := stored_keys(kind):
        return json_with_cluster_selection({key: getattr(value, name) for key, name in keys.items()})
    if isinstance(value, Enum):
        return value.value
    if isinstance(value, Mapping):
        return {str(key): item for key, item in value.items()}
    if isinstance(value, Iterable):
        return _LazyList(value)
    raise TypeError(f"{kind.__name__} has no JSON form")


class _LazyList(list[Any]):
    """A lazy iterable that poses as a list, because json encodes only lists and first tests whether one is empty."""

    def __init__(self, items: Iterable[Any]) -> None:
        super().__init__(islice(items, 1))
        self._items = items

    def __iter__(self) -> Iterator[Any]:
        return iter(self._items)
