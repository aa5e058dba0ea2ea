"""The names under which records appear in JSON documents and run journals.

A key is the field's name, and a ``kind`` is the class's name, unless the field or class declares another one. To rename
something that a release has written, declare its old name::

    @stored_kind("StatusReport")
    @dataclass(frozen=True, slots=True)
    class ClusterStatus:
        outcome: str = field(metadata=stored_as("fate"))
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import fields, is_dataclass
from functools import cache
from typing import TypeVar

T = TypeVar("T")

_KEY = "alias"
"""The metadata entry that pydantic reads too, so the generated schemas use the stored key."""
_KIND = "_stored_kind"
NOT_STORED: Mapping[str, bool] = {"exclude": True}
"""The metadata for a field that never reaches a journal, such as a secret. A resumed run gets the field's default."""


def stored_as(key: str) -> Mapping[str, str]:
    """Return the metadata for a dataclass field that is stored under *key*."""
    return {_KEY: key}


def stored_kind(kind: str) -> Callable[[type[T]], type[T]]:
    """Return a decorator for a class that is stored as *kind*. Subclasses do not inherit the declaration."""

    def declare(record_type: type[T]) -> type[T]:
        setattr(record_type, _KIND, kind)
        return record_type

    return declare


def kind_name(record_type: type) -> str:
    """Return the ``kind`` under which instances of *record_type* are stored."""
    return str(vars(record_type).get(_KIND, record_type.__name__))


@cache
def stored_keys(record_type: type) -> Mapping[str, str]:
    """Map each stored key of a dataclass to the name of its field. Other types have no keys."""
    if not is_dataclass(record_type):
        return {}
    stored = [field for field in fields(record_type) if not field.metadata.get("exclude")]
    keys = {field.metadata.get(_KEY, field.name): field.name for field in stored}
    if len(keys) != len(stored):
        raise TypeError(f"two fields of {record_type.__name__} are stored under the same key")
    return keys
