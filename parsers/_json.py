"""Strict reading of the JSON that pmxcfs and the Perl daemons write.

Duplicate keys, NaN and trailing text are errors. Perl writes a number as either ``1`` or ``"1"``; both are accepted.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from dataclasses import dataclass
from math import isinf
from typing import Any, NoReturn

from parsers._source import Source
from parsers.errors import ParseError

_NUMBER = re.compile(r"-?[0-9]{1,20}")
_FRACTION = re.compile(r"-?[0-9]{1,20}(?:\.[0-9]{1,20})?(?:[eE][-+]?[0-9]{1,3})?")

Value = Any
"""Any JSON value. Every use goes through the checks of :class:`JsonObject`."""


class Document:
    """A JSON document, which has not been checked for more than its syntax.

    Args:
        parser: name of the parser, for errors.
        text: the document.
    """

    __slots__ = ("_source", "top")

    def __init__(self, parser: str, text: str) -> None:
        self._source = Source(parser, text)
        self._source.refuse_nothing()
        try:
            self.top: Value = json.loads(
                text, object_pairs_hook=self._object, parse_constant=self._constant, parse_float=self._float
            )
        except json.JSONDecodeError as error:
            raise self._source.error(f"invalid JSON: {error.msg}", min(error.lineno, len(self._source.lines))) from None
        except (ValueError, RecursionError) as error:
            raise self._source.error(f"invalid JSON: {error}") from None

    def _object(self, pairs: list[tuple[str, Value]]) -> dict[str, Value]:
        mapping = dict(pairs)
        if len(mapping) != len(pairs):
            keys = [key for key, _ in pairs]
            duplicate = next(key for key in keys if keys.count(key) > 1)
            raise self._source.error(f"duplicate key {duplicate!r}")
        return mapping

    def _constant(self, word: str) -> NoReturn:
        raise self._source.error(f"{word} is not a valid JSON number")

    def _float(self, word: str) -> float:
        number = float(word)
        if isinf(number):
            raise self._source.error(f"{word[:20]} is too large")
        return number

    def error(self, reason: str) -> ParseError:
        """Return an error about this document."""
        return self._source.error(reason)

    def mapping(self, value: Value, what: str) -> JsonObject:
        """Return *value*, which must be an object."""
        if not isinstance(value, dict):
            raise self.error(f"{what} is not an object")
        return JsonObject(self, value, what)

    def sequence(self, value: Value, what: str) -> list[Value]:
        """Return *value*, which must be an array."""
        if not isinstance(value, list):
            raise self.error(f"{what} is not an array")
        return value


def read_object(parser: str, text: str, what: str = "the document") -> JsonObject:
    """Return the object that *text* consists of."""
    document = Document(parser, text)
    return document.mapping(document.top, what)


@dataclass(frozen=True, slots=True)
class JsonObject:
    """An object in a document, with typed accessors that raise :class:`ParseError`. Errors call the object *what*."""

    document: Document
    values: dict[str, Value]
    what: str

    def __contains__(self, key: str) -> bool:
        return key in self.values

    def is_set(self, key: str) -> bool:
        """Return whether *key* is present and not null."""
        return self.values.get(key) is not None

    def called(self, what: str) -> JsonObject:
        """Return the object under a more specific name for errors."""
        return JsonObject(self.document, self.values, what)

    def required(self, key: str) -> Value:
        """Return the value at *key*, which must be present."""
        if key not in self.values:
            raise self.document.error(f"{key!r} is missing in {self.what}")
        return self.values[key]

    def mapping(self, key: str, what: str = "", *, optional: bool = False) -> JsonObject:
        """Return the object at *key*, which errors call *what* or else by its key. An *optional* one may be missing."""
        return self.document.mapping(self.values.get(key, {}) if optional else self.required(key), what or repr(key))

    def sequence(self, key: str, what: str = "", *, optional: bool = False) -> list[Value]:
        """Return the array at *key*, like :meth:`mapping`."""
        return self.document.sequence(self.values.get(key, []) if optional else self.required(key), what or repr(key))

    def objects(self, key: str, what: str, *, optional: bool = False) -> Iterator[JsonObject]:
        """Yield the objects in the array at *key*. Errors call each of them *what*."""
        return (self.document.mapping(value, what) for value in self.sequence(key, optional=optional))

    def text(self, key: str) -> str:
        """Return the string at *key*."""
        value = self.required(key)
        if not isinstance(value, str):
            raise self._invalid(key, "not a string")
        return value

    def optional_text(self, key: str) -> str | None:
        """Return the string at *key*, or None if it is not set."""
        return self.text(key) if self.is_set(key) else None

    def integer(self, key: str) -> int:
        """Return the integer at *key*, written as a number or as text."""
        value = self.required(key)
        if isinstance(value, str) and _NUMBER.fullmatch(value):
            value = int(value)
        if not isinstance(value, int) or isinstance(value, bool):
            raise self._invalid(key, "not an integer")
        if not -(1 << 63) <= value < 1 << 64:
            raise self._invalid(key, "too large")
        return value

    def fraction(self, key: str) -> float:
        """Return the number at *key*, written as a number or as text."""
        value = self.required(key)
        if isinstance(value, str) and _FRACTION.fullmatch(value):
            value = float(value)
        if not isinstance(value, int | float) or isinstance(value, bool):
            raise self._invalid(key, "not a number")
        if not abs(value) < 1e300:
            raise self._invalid(key, "too large")
        return float(value)

    def flag(self, key: str) -> bool:
        """Return the boolean at *key*, written as 0, 1, "0", "1", "", true or false."""
        value = self.required(key)
        if isinstance(value, float) or value not in (0, 1, "0", "1", ""):
            raise self._invalid(key, "neither 0 nor 1")
        return value in (1, "1")

    def extra(self, known: frozenset[str]) -> tuple[tuple[str, str], ...]:
        """Return the items whose keys are not *known*: strings unchanged, other values as JSON."""
        return tuple(
            (key, value if isinstance(value, str) else json.dumps(value, ensure_ascii=False))
            for key, value in self.values.items()
            if key not in known
        )

    def _invalid(self, key: str, fault: str) -> ParseError:
        return self.document.error(f"{key!r} of {self.what} is {fault}")
