"""Name the place of a key in a TOML file, for an error message. Neither tomllib nor tomlkit reports a key's line."""

from __future__ import annotations

import json
import re
import tomllib
from bisect import bisect_left
from contextlib import suppress
from pathlib import Path
from typing import Any

from pvefleet.core.errors import UsageError
from pvefleet.transport.toml_file import toml_text

Keys = tuple[str | int, ...]
"""The path to a value: keys of tables, and indexes of lists."""

_MAX_CHARACTERS = 200_000
"""A larger file gets no line number, because the search would take seconds."""
_CLOSERS = ("", "]", "]}", "]}}", '"""', "'''")
"""The endings that complete a document which was cut inside a value of several lines."""


def key_text(keys: Keys) -> str:
    """Format *keys* as a dotted TOML key, followed by the position in the outermost list."""
    names = [key for key in keys if isinstance(key, str)]
    text = ".".join(name if re.fullmatch(r"[A-Za-z0-9_-]+", name) else json.dumps(name) for name in names)
    indexes = [key for key in keys if isinstance(key, int)]
    return f"{text} (entry {indexes[0] + 1})" if indexes else text


def location(path: Path, *places: Keys) -> str:
    """Return ``PATH: line N`` or ``PATH: lines N and M`` for the keys in *places*, or only the path."""
    try:
        text = toml_text(path) if path.expanduser().is_file() else ""  # A pipe cannot be read twice.
        numbers = sorted({_line_of(text, keys) for keys in places} - {0})
    except (UsageError, ValueError, RecursionError):
        numbers = []
    if not numbers:
        return str(path)
    return f"{path}: {'lines' if len(numbers) > 1 else 'line'} {' and '.join(map(str, numbers))}"


def _line_of(text: str, keys: Keys) -> int:
    """Return the line that defines *keys*, or the table in which they are missing, or 0.

    This is the smallest number of lines that tomllib must parse to find the key.
    """
    if len(text) > _MAX_CHARACTERS:
        return 0
    lines = text.split("\n")
    depth = _defined_depth(lines, keys)
    return bisect_left(range(len(lines)), depth, key=lambda count: _defined_depth(lines[:count], keys))


def _defined_depth(lines: list[str], keys: Keys) -> int:
    """Return how many of the leading *keys* exist in the document that starts with *lines*."""
    value = _parse_start(lines)
    for depth, key in enumerate(keys):
        try:
            value = value[key]
        except (LookupError, TypeError):
            return depth
    return len(keys)


def _parse_start(lines: list[str]) -> Any:
    for closer in _CLOSERS:
        with suppress(tomllib.TOMLDecodeError):
            return tomllib.loads("\n".join((*lines, closer)))
    raise ValueError("the lines end inside a nested value")
