"""Convert options and premises to and from JSON. Decoding is strict: data that does not match the types is rejected.

A field that an older version did not write gets its default, which must preserve that version's behavior.
"""

from __future__ import annotations

import types
import typing
from collections.abc import Callable, Mapping
from dataclasses import dataclass, fields, is_dataclass
from enum import Enum
from typing import Any, TypeVar

import cattrs
from cattrs.gen import make_dict_structure_fn, override

from pvefleet.core.advice import NextStep, restored_step
from pvefleet.core.stored_names import stored_keys
from pvefleet.core.task_call import TaskCall

T = TypeVar("T")
_ERRORS_SHOWN = 3


class BadJournal(ValueError):
    """A journal does not match the procedure, because another version wrote it or it is damaged."""


@typing.dataclass_transform()
class Excerpt:
    """A frozen dataclass with only some of the stored keys of a record. Decoding ignores the record's other keys."""

    def __init_subclass__(cls) -> None:
        dataclass(frozen=True)(cls)


def encode(value: Any) -> Any:
    """Convert *value* for ``json.dumps``: dataclasses by stored key, and tuples and sorted sets as lists."""
    if isinstance(value, TaskCall):
        return str(value)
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
    try:
        return _CONVERTER.structure(data, kind)
    except (cattrs.BaseValidationError, ValueError) as error:
        raise BadJournal("; ".join(cattrs.transform_error(error, kind.__name__, _describe)[:_ERRORS_SHOWN])) from None


def _describe(error: BaseException, _kind: type | None) -> str:
    if isinstance(error, cattrs.ForbiddenExtraKeysError):
        return f"fields from a newer version of pvefleet: {', '.join(sorted(error.extra_fields))}"
    return f"{error} is missing" if isinstance(error, KeyError) else str(error)


def _require(data: Any, kind: type) -> Any:
    """Return *data* if it is a *kind*. cattrs alone would read "no" as True, 1.9 as 1, and "ab" as ("a", "b")."""
    if issubclass(kind, Enum) or (kind is float and type(data) is int):
        return kind(data)
    if type(data) is not kind:
        raise ValueError(f"expected {kind.__name__}, got {data!r}")
    return data


def _is_collection(kind: Any) -> bool:
    origin: Any = typing.get_origin(kind)
    return origin in (tuple, frozenset)


def _collection(data: Any, kind: Any) -> Any:
    origin, kinds = typing.get_origin(kind), typing.get_args(kind)
    if origin is frozenset or kinds[-1] is Ellipsis:
        list_type: Any = types.GenericAlias(list, kinds[0])
        return origin(_CONVERTER.structure(_require(data, list), list_type))
    if len(_require(data, list)) != len(kinds):
        raise ValueError(f"expected {len(kinds)} values, got {data!r}")
    return tuple(map(_CONVERTER.structure, data, kinds))


def _record_hook(kind: Any) -> Callable[[Any, Any], Any]:
    keys: dict[str, Any] = {field.name: override(omit=True) for field in fields(kind)}
    keys |= {name: override(rename=key) for key, name in stored_keys(kind).items()}
    structure = make_dict_structure_fn(
        kind, _CONVERTER, _cattrs_forbid_extra_keys=not issubclass(kind, Excerpt), **keys
    )
    return lambda data, _: structure(_require(data, dict), kind)


_CONVERTER = cattrs.Converter()
for _scalar in (str, int, float, bool):
    _CONVERTER.register_structure_hook(_scalar, _require)
_CONVERTER.register_structure_hook_func(_is_collection, _collection)
_CONVERTER.register_structure_hook_factory(is_dataclass, _record_hook)
_step_hook = _record_hook(NextStep)
_CONVERTER.register_structure_hook_func(
    lambda kind: kind is NextStep, lambda data, kind: restored_step(_step_hook(data, kind))
)
