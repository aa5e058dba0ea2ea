"""Decode a parsed TOML document into dataclasses with cattrs, and report the first invalid value."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import fields, is_dataclass
from datetime import date
from functools import cache, partial
from pathlib import Path
from typing import Any, TypeVar, get_args, get_origin

from cattrs import BaseValidationError, ClassValidationError, Converter, IterableValidationError
from cattrs.gen import make_dict_structure_fn, make_mapping_structure_fn

from pvefleet.core.advice import Hint
from pvefleet.core.errors import UsageError
from pvefleet.core.formatting import suggest_similar
from pvefleet.transport.toml_file import unquote_number
from pvefleet.transport.toml_lines import Keys, key_text, location

T = TypeVar("T")
Hooks = Mapping[Any, Callable[[Any], object]]
"""The function that decodes each type. The keys of its SchemaError start at the value that it was given."""

_TOML_TYPES = {
    str: "a string",
    bool: "a boolean",
    int: "an integer",
    float: "a decimal number",
    list: "a list",
    dict: "a table",
}


class SchemaError(ValueError):
    """The value at *keys* is invalid. *other* is the key path of a conflicting value."""

    def __init__(self, keys: Keys, reason: str, hint: Hint = "", *, other: Keys = ()) -> None:
        super().__init__(reason)
        self.keys = keys
        self.reason = reason
        self.hint = hint
        self.other = other

    def message(self, path: Path) -> str:
        """Return the message for this error in the file at *path*: file, line, key and reason."""
        return f"{location(path, self.keys, self.other)}: {key_text(self.keys)}: {self.reason}"


@contextmanager
def errors_in(path: Path) -> Iterator[None]:
    """Convert a SchemaError into a UsageError about the file at *path*."""
    try:
        yield
    except SchemaError as problem:
        raise UsageError(problem.message(path), hint=problem.hint) from problem


class Decoder:
    """A cattrs converter that refuses unknown keys and wrong types, and converts only quoted numbers and dates.

    The default hooks of cattrs give wrong results: ``"no"`` becomes True, 22.5 becomes 22, and a string becomes a list
    of its characters.
    """

    def __init__(self, hooks: Hooks | None = None) -> None:
        self._converter = converter = Converter()
        self._record_hook = cache(partial(make_dict_structure_fn, converter=converter))
        self._mapping_hook = cache(partial(make_mapping_structure_fn, converter=converter))
        converter.register_structure_hook_func(is_dataclass, self.table)
        converter.register_structure_hook_func(partial(_is_generic, dict), self._mapping)
        converter.register_structure_hook_func(partial(_is_generic, tuple), self._list)
        by_type = {**_SCALARS, **(hooks or {})}
        converter.register_structure_hook_func(by_type.__contains__, lambda value, kind: by_type[kind](value))
        for scalar in (str, int, float):
            # The default hooks of these classes take precedence over a predicate.
            converter.register_structure_hook(scalar, lambda value, kind: by_type[kind](value))

    def decode(self, value: object, kind: type[T]) -> T:
        """Convert *value* into *kind*. Raise SchemaError for the first invalid value."""
        try:
            return self._converter.structure(value, kind)
        except BaseValidationError as errors:
            raise _first_error(errors, ()) from None

    def table(self, value: object, kind: type[T], **stated: object) -> T:
        """Convert a table into the dataclass *kind*, in a hook. The fields in *stated* are not valid keys."""
        table = expect(value, "a table", dict)
        record_type: Any = kind
        known = [field.name for field in fields(record_type) if field.name not in stated]
        for key in table:
            if key not in known:
                hint = suggest_similar(key.lower(), known) or f"known keys: {', '.join(known)}"
                raise SchemaError((key,), "unknown key", hint)
        record: T = self._record_hook(record_type)(table | stated, kind)
        return record

    def _mapping(self, value: object, kind: Any) -> object:
        return self._mapping_hook(kind)(expect(value, "a table", dict), kind)

    def _list(self, value: object, kind: Any) -> tuple[object, ...]:
        item_type = get_args(kind)[0]
        wanted = (
            "a list of tables, each under a heading in [[double brackets]]" if is_dataclass(item_type) else "a list"
        )
        list_type: Any = list
        return tuple(self._converter.structure(expect(value, wanted, list), list_type[item_type]))


def expect(value: object, wanted: str, *kinds: type) -> Any:
    """Return *value* if its type is one of *kinds*. The error does not quote the value, which may be a password."""
    if type(value) not in kinds:
        raise SchemaError((), f"must be {wanted}, not {_TOML_TYPES.get(type(value), 'a date or time')}")
    if type(value) is int and not -(2**63) <= value < 2**63:
        raise SchemaError((), "number does not fit in 64 bits")
    return value


def _is_generic(origin: type, kind: object) -> bool:
    return get_origin(kind) is origin


def _first_error(error: Exception, keys: Keys) -> Exception:
    """Return the first error in the nested groups that cattrs raises, with the full path of its value."""
    if isinstance(error, ClassValidationError):
        cause, field = error.group_exceptions()[0][0]
        if isinstance(cause, KeyError):
            return SchemaError((*keys, field.name), "required key is missing")
        return _first_error(cause, (*keys, field.name))
    if isinstance(error, IterableValidationError):
        cause, item = error.group_exceptions()[0][0]
        return _first_error(cause, (*keys, item.index))
    if isinstance(error, SchemaError):
        return SchemaError((*keys, *error.keys), error.reason, error.hint)
    return error


def _date(value: object) -> date:
    if isinstance(value, str):
        with suppress(ValueError):
            return date.fromisoformat(value)
    if type(value) is not date:
        raise SchemaError((), "must be a date, such as 2027-06-30")
    return value


_SCALARS: Hooks = {
    str: lambda value: expect(value, "a quoted string", str),
    bool: lambda value: expect(value, "true or false", bool),
    int: lambda value: expect(unquote_number(value), "an integer", int),
    float: lambda value: float(expect(unquote_number(value), "a number", int, float)),
    int | str: lambda value: expect(value, "a quoted string or an integer", int, str),
    float | str: lambda value: expect(value, "a number", int, float, str),
    date: _date,
}
