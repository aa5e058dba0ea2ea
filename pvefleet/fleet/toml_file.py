"""The one reader for TOML files that an operator writes: hosts.toml, copies, waivers, the wizard's answers.

What it gives is small enough for whatever comes after it: neither a size, nor a depth, nor a number has to be looked at
again before it is shown or passed on.
"""

from __future__ import annotations

import re
import tomllib
from pathlib import Path
from typing import Any

from pvefleet.core.errors import UsageError

_MOST_BYTES = 10_000_000
_DEEPEST = 100
_LARGEST = 2**63
"""TOML's own whole numbers have 64 bits."""
_MOST_DIGITS = 1000
_NUMBER = re.compile(rf"\d{{{_MOST_DIGITS}}}")
"""One within a text, as in an age or a list of guests."""


def read_toml(path: Path) -> dict[str, Any]:
    """Return the tables of a file.

    Raises:
        UsageError: it cannot be read, is no TOML, or is larger than anybody writes; names file, and line or key.
    """
    text = toml_text(path)
    try:
        tables = tomllib.loads(text)
    except tomllib.TOMLDecodeError as error:
        raise _no_toml(path, text, str(error)) from error
    except RecursionError as error:
        raise _too_deep(path) from error
    except ValueError as error:
        # Python makes no number of thousands of digits, and tomllib does not say where it stands.
        longest = max(re.finditer(r"\d[\d_]*", text), key=lambda one: len(one[0]))
        line = text[: longest.start()].count("\n") + 1
        key = text.split("\n")[line - 1].partition("=")[0].strip()
        raise UsageError(f"{path}: line {line}: {key}: number is too large ({len(longest[0])} digits)") from error
    _check(path, tables)
    return tables


def _no_toml(path: Path, text: str, error: str) -> UsageError:
    """Name the line that is none, as *error* or we say, and that line as it should be."""
    from pvefleet.fleet import toml_lines

    reason, _, place = error.rpartition(" (at ")
    found = re.match(r"line (\d+)", place)
    small = len(text) < toml_lines.MOST
    if small and (again := toml_lines.twice(text)):
        first, second, name = again
        message = f"{path}: lines {first} and {second}: {name} is defined twice"
        return UsageError(message, hint="remove or rename one of the definitions")
    line = (small and toml_lines.broken(text)) or (int(found[1]) if found else text.rstrip().count("\n") + 1)
    there = text.split("\n")[line - 1]
    hints = [_looks_alike(there)]
    if right := toml_lines.meant(there):
        hints.append(f"change line {line} to: {right}")
    elif there.startswith("```"):
        hints.append("remove this line: it is a Markdown code fence, not TOML")
    hint = "; ".join(filter(None, hints)) or "put strings in quotes and table names in [brackets]"
    return UsageError(f"{path}: line {line}: invalid TOML: {reason}", hint=hint)


def toml_text(path: Path) -> str:
    """Return the text of such a file, whatever its line ends are."""
    try:
        with path.expanduser().open("rb") as file:
            data = file.read(_MOST_BYTES + 1)
    except FileNotFoundError as error:
        raise UsageError(f"{path}: no such file") from error
    except (OSError, RuntimeError) as error:
        raise UsageError(f"{path}: could not be read: {getattr(error, 'strerror', error)}") from error
    if len(data) > _MOST_BYTES:
        message = f"{path}: file is larger than {_MOST_BYTES // 1_000_000} MB"
        raise UsageError(message, hint="check that this is the correct file")
    try:
        # Editors on Windows put a mark in front of the first line.
        return re.sub(r"\r\n?", "\n", data.decode("utf-8-sig"))
    except UnicodeDecodeError as error:
        line = data[: error.start].count(b"\n") + 1
        raise UsageError(f"{path}: line {line}: not UTF-8 text", hint="save the file as UTF-8") from error


def _check(path: Path, tables: dict[str, Any]) -> None:
    left: list[tuple[tuple[str, ...], Any]] = [((), tables)]
    while left:
        keys, value = left.pop()
        if len(keys) > _DEEPEST:
            raise _too_deep(path, keys[0])
        if isinstance(value, dict):
            left += [((*keys, key), one) for key, one in value.items()]
        elif isinstance(value, list):
            left += [((*keys, str(number)), one) for number, one in enumerate(value, 1)]
        elif isinstance(value, int) and not -_LARGEST <= value < _LARGEST:
            raise UsageError(f"{path}: {'.'.join(keys)}: number does not fit in 64 bits")
        elif isinstance(value, str) and len(value) > _MOST_DIGITS and _NUMBER.search(value):
            raise UsageError(f"{path}: {'.'.join(keys)}: number has more than {_MOST_DIGITS} digits")


def _too_deep(path: Path, key: str = "") -> UsageError:
    where = f"{path}: {key}" if key else path
    return UsageError(f"{where}: tables or lists are nested more than {_DEEPEST} levels deep")


def _looks_alike(line: str) -> str:
    """Name a sign that only looks like a blank or a quote, as word processors and web pages have it."""
    import unicodedata

    for sign in line:
        if not sign.isascii() and unicodedata.category(sign) in ("Zs", "Cf", "Pi", "Pf", "Ps"):
            name = unicodedata.name(sign, "special character").lower()
            return f"the line contains a {name} (U+{ord(sign):04X}): retype it in plain ASCII"
    return ""
