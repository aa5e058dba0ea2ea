"""Convert options and premises to and from JSON. Decoding is strict: data that does not match the types is rejected.

A field that an older version did not write gets its default, which must preserve that version's behavior.
"""

from __future__ import annotations

import types
import typing
from collections.abc import Mapping
from dataclasses import MISSING, dataclass, fields, is_dataclass
from enum import Enum
from functools import lru_cache
from typing import Any, TypeVar

from pvefleet.core.stored_names import stored_keys

T = TypeVar("T")


class BadJournal(ValueError):
    """A journal does not match the procedure, because another version wrote it or it is damaged."""


@typing.dataclass_transform()
class Excerpt:
    """A frozen dataclass with only some of the stored keys of a record. Decoding ignores the record's other keys."""

    def __init_subclass__(cls) -> None:
        dataclass(frozen=True)(cls)


def encode(value: Any) -> Any:
    """Convert *value* for ``json.dumps``: dataclasses by stored key, and tuples and sorted sets as lists."""
    if value is None or isinstance(value, str | bool | int | float):
        return value.value if isinstance(value, Enum) else value
    if is_dataclass(value) and not isinstance(value, type):
        return {key: encode(getattr(value, name)) for key, name in stored_keys(type(value)).items()}
    if isinstance(value, Mapping):
        return {str(key): encode(item) for key, item in value.items()}
    if isinstance(value, frozenset):
        return sorted(encode(item) for item in value)
    if isinstance(value, tuple):
        return [encode(item) for item in value]
    raise TypeError(f"{type(value).__name__} has no place in a journal")


def decode(kind: type[T], data: Any) -> T:
    """Convert JSON *data* to a value of type *kind*. Raise BadJournal if it does not match."""
    value: T = _decode(kind, data, kind.__name__)
    return value


def _decode(kind: Any, data: Any, where: str) -> Any:
    if type(data) is kind:
        return data
    origin = typing.get_origin(kind)
    if origin in (typing.Union, types.UnionType):
        return _decode_union(typing.get_args(kind), data, where)
    if origin in (tuple, frozenset):
        return _decode_collection(origin, typing.get_args(kind), data, where)
    if origin is not None and issubclass(origin, Mapping):
        _require(isinstance(data, dict), where, "an object", data)
        _key, item = typing.get_args(kind)
        return {key: _decode(item, value, f"{where}.{key}") for key, value in data.items()}
    if is_dataclass(kind):
        return _decode_dataclass(kind, data, where)
    if kind is type(None):
        _require(data is None, where, "null", data)
        return None
    if isinstance(kind, type) and issubclass(kind, Enum):
        try:
            return kind(data)
        except ValueError:
            raise BadJournal(f"{where}: {data!r} is not a valid {kind.__name__}") from None
    if kind is float and type(data) is int:
        return float(data)
    _require(type(data) is kind, where, kind.__name__, data)
    return data


def _decode_union(kinds: tuple[Any, ...], data: Any, where: str) -> Any:
    if data is not None and len(others := [kind for kind in kinds if kind is not type(None)]) == 1:
        return _decode(others[0], data, where)
    for kind in kinds:
        try:
            return _decode(kind, data, where)
        except BadJournal:
            continue
    raise BadJournal(f"{where}: {data!r} does not match any allowed type")


def _decode_collection(origin: type, kinds: tuple[Any, ...], data: Any, where: str) -> Any:
    _require(isinstance(data, list), where, "a list", data)
    if origin is frozenset or (len(kinds) == 2 and kinds[1] is Ellipsis):
        return origin(_decode(kinds[0], item, f"{where}[{index}]") for index, item in enumerate(data))
    _require(len(data) == len(kinds), where, f"{len(kinds)} values", data)
    return tuple(
        _decode(kind, item, f"{where}[{index}]") for index, (kind, item) in enumerate(zip(kinds, data, strict=True))
    )


def _decode_dataclass(kind: Any, data: Any, where: str) -> Any:
    _require(isinstance(data, dict), where, "an object", data)
    hints = _hints(kind)
    if issubclass(kind, Excerpt):
        data = {key: value for key, value in data.items() if key in hints}
    if data.keys() != hints.keys():
        if unknown := sorted(data.keys() - hints.keys()):
            raise BadJournal(f"{where} has fields from a newer version of pvefleet: {', '.join(unknown)}")
        if missing := sorted((hints.keys() - data.keys()) & _required(kind)):
            raise BadJournal(f"{where} lacks {', '.join(missing)}")
    names = stored_keys(kind)
    return kind(**{names[key]: _decode(hints[key], value, f"{where}.{key}") for key, value in data.items()})


@lru_cache(maxsize=64)
def _hints(kind: Any) -> dict[str, Any]:
    """Return a dataclass's stored keys with their types, looked up once: a journal has thousands of lines."""
    hints = typing.get_type_hints(kind)
    return {key: hints[name] for key, name in stored_keys(kind).items()}


@lru_cache(maxsize=64)
def _required(kind: Any) -> frozenset[str]:
    """Return the stored keys of a dataclass's fields that have no default."""
    required = {field.name for field in fields(kind) if field.default is MISSING and field.default_factory is MISSING}
    return frozenset(key for key, name in stored_keys(kind).items() if name in required)


def _require(holds: bool, where: str, wanted: str, data: Any) -> None:
    if not holds:
        raise BadJournal(f"{where}: expected {wanted}, got {data!r}")
