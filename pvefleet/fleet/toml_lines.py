"""Locate statements in TOML text, format TOML lines, and suggest corrections for invalid lines."""

from __future__ import annotations

import json
import re
import tomllib
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

Keys = tuple[str, ...]

MAX_CHARACTERS = 100_000
"""The maximum number of characters to analyze. A larger file would take seconds."""
_BARE = re.compile(r"[A-Za-z0-9_-]+\Z")
_ASSIGNED = re.compile(r"""(?:"[^"\n]*"|'[^'\n]*'|[^"'=\n])+(?==)""")
"""Matches the key before the equals sign of an assignment."""
_UNFINISHED = "(at end of document)"
"""The text in a tomllib error which shows that a list or string continues on the next line."""
_LOOSE_ASSIGNMENT = re.compile(r"""([\w.-]+|"[^"]+")(?:\s*[=:]|\s)[\s=:]*([^\s=:].*)""")
_ASCII_REPLACEMENTS = {"Zs": " ", "Cf": ""}
_BOOLEANS = {"true": "true", "yes": "true", "on": "true", "false": "false", "no": "false", "off": "false"}


@dataclass(frozen=True, slots=True)
class Statement:
    """A table header or an assignment.

    Attributes:
        first, last: the first and last line, counted from 1.
        table: the keys of the enclosing table. Empty for a header.
        keys: the statement's own keys.
        value: the assigned value, or None for a header.
    """

    first: int
    last: int
    table: Keys
    keys: Keys
    value: Any = None

    @property
    def path(self) -> Keys:
        """The full key path of the statement."""
        return (*self.table, *self.keys)


def statements(text: str) -> Iterator[Statement]:
    """Yield the statements of *text* in order. At the first invalid statement, raise ValueError(line number)."""
    lines = text.split("\n")
    table: Keys = ()
    array_lengths: Counter[Keys] = Counter()
    first = 0
    while first < len(lines):
        last = _statement_end(lines, first)
        source = "\n".join(lines[first:last])
        parsed = tomllib.loads(source)
        if source.lstrip().startswith("["):
            table = tuple(_key_path(parsed))
            if source.lstrip().startswith("[["):
                array_lengths[table] += 1
                table = (*table, str(array_lengths[table] - 1))
            yield Statement(first + 1, last, (), table)
        elif parsed:
            assigned = _ASSIGNED.match(source)
            keys = tuple(_key_path(tomllib.loads(f"{assigned[0]}=0"))) if assigned else ()
            yield Statement(first + 1, last, table, keys, value_at(parsed, keys))
        first = last


def _statement_end(lines: Sequence[str], first: int) -> int:
    """Return the index after the last line of the statement that starts at index *first*."""
    for last in range(first + 1, len(lines) + 1):
        try:
            tomllib.loads("\n".join((*lines[first:last], "")))
        except ValueError as error:
            if _UNFINISHED not in str(error):
                break
        else:
            return last
    raise ValueError(first + 1)


def _key_path(table: Any) -> Iterator[str]:
    while table:
        if isinstance(table, list):
            table = table[0]
            continue
        ((key, table),) = table.items()
        yield key


def first_invalid_line(text: str) -> int:
    """Return the line number of the first statement that is not valid TOML by itself, or 0 if there is none."""
    try:
        for _ in statements(text):
            pass
    except ValueError as error:
        return int(error.args[0])
    return 0


def find_duplicate(text: str) -> tuple[int, int, str] | None:
    """Return the two line numbers and the name of the first key or table that is defined twice, or None."""
    seen: dict[Keys, Statement] = {}
    try:
        for statement in statements(text):
            if statement.path in seen:
                name = key_text(statement.keys)
                return seen[statement.path].first, statement.first, name if statement.table else f"[{name}]"
            seen[statement.path] = statement
    except ValueError:
        pass
    return None


def value_at(value: Any, keys: Keys) -> Any:
    """Return the item at the path *keys* in *value*, or None if it does not exist."""
    for key in keys:
        if isinstance(value, list) and key.isdecimal() and int(key) < len(value):
            value = value[int(key)]
        elif isinstance(value, dict) and key in value:
            value = value[key]
        else:
            return None
    return value


def key_text(keys: Keys) -> str:
    """Format *keys* as a dotted TOML key."""
    return ".".join(key if _BARE.match(key) else value_text(key) for key in keys)


def value_text(value: Any) -> str:
    """Format *value* as TOML on one line."""
    match value:
        case str():
            plain = "\\" in value and "'" not in value and value.isprintable()
            return f"'{value}'" if plain else json.dumps(value, ensure_ascii=False)
        case bool():
            return str(value).lower()
        case Mapping():
            inside = ", ".join(f"{key_text((key,))} = {value_text(item)}" for key, item in value.items())
            return f"{{ {inside} }}" if inside else "{}"
        case list() | tuple():
            return f"[{', '.join(map(value_text, value))}]"
    return str(value)


def suggest_line(line: str) -> str:
    """Return a correction for an invalid TOML line, or an empty string if none can be guessed.

    A line that may contain a password gets no correction, so that the password is not repeated.
    """
    plain = to_plain_ascii(line).strip()
    if "pass" in plain.lower():
        return ""
    corrected = ""
    if "=" not in plain and (plain.startswith("[") or plain.endswith("]")):
        corrected = f"[{plain.strip('[]:;, ')}]"
    elif parts := _LOOSE_ASSIGNMENT.fullmatch(plain):
        corrected = f"{parts[1]} = {_suggest_value(parts[2])}"
    return corrected if corrected and _is_toml(corrected) else ""


def to_plain_ascii(line: str) -> str:
    """Replace typographic spaces and quotes in *line* with their ASCII equivalents."""
    import unicodedata

    def replace_character(character: str) -> str:
        kind = "" if character.isascii() else unicodedata.category(character)
        if kind in ("Pi", "Pf", "Ps"):
            return "'" if "SINGLE" in unicodedata.name(character, "") else '"'
        return _ASCII_REPLACEMENTS.get(kind, character)

    return "".join(map(replace_character, line))


def _suggest_value(text: str) -> str:
    if _is_toml(f"a = {text}"):
        return text
    text = text.partition(" #")[0].strip(" ;,")
    if text.startswith("[") or text.endswith("]") or ("," in text and '"' not in text):
        return f"[{', '.join(_suggest_value(item.strip()) for item in text.strip('[]').split(',') if item.strip())}]"
    if text.isascii() and text.isdigit():
        return str(int(text))
    if text.startswith("{") or _is_toml(f"a = {text}"):
        return text
    text = text.strip("\"' ")
    return text if '"' in text else _BOOLEANS.get(text.lower()) or value_text(text)


def _is_toml(text: str) -> bool:
    try:
        return bool(tomllib.loads(text))
    except ValueError:
        return False
