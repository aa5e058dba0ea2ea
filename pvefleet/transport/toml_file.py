"""The reader for all TOML files that an operator writes: hosts.toml, copies, waivers, alerts and wizard answers."""

from __future__ import annotations

import re
import tomllib
from pathlib import Path
from typing import Any

from pvefleet.core.errors import UsageError
from pvefleet.core.toml_keys import MAX_PARTS, overlong_key

_MAX_BYTES = 10_000_000
_OVERLONG_NUMBER = re.compile(r"(?<![0-9_])[0-9][0-9_]{300}|0x[0-9A-Fa-f_]{250}")
"""Matches a number, also inside a string, that is too large for ``float`` and may be too large for ``int``."""
_SYNTAX_ERROR = re.compile(r"(.*) \(at (?:line (\d+), (column \d+)|end of document)\)", re.DOTALL)
_SYNTAX_HINT = (
    'put strings in straight "quotes" and table names in [brackets]; '
    "retype pasted text, which can contain typographic quotes or no-break spaces"
)


def read_toml(path: Path) -> dict[str, Any]:
    """Parse the TOML file at *path*.

    Raises:
        UsageError: the file is unreadable, invalid or exceeds a limit. The message quotes no key and no value.
    """
    text = toml_text(path)
    for found, reason in (
        (overlong_key(text), f"a key has more than {MAX_PARTS} parts"),
        (_OVERLONG_NUMBER.search(text), "number is too large"),
        (re.search("\0", text), "not UTF-8 text: the line contains a NUL byte"),
    ):
        if found:
            line = text.count("\n", 0, found.start()) + 1
            raise UsageError(f"{path}: line {line}: {reason}")
    try:
        return tomllib.loads(text)
    except tomllib.TOMLDecodeError as error:
        raise _syntax_error(path, text, error) from None
    except RecursionError:
        raise UsageError(f"{path}: tables or lists are nested too deeply") from None


def toml_text(path: Path) -> str:
    """Return the text of a TOML file with its line endings converted to LF."""
    try:
        with path.expanduser().open("rb") as file:
            data = file.read(_MAX_BYTES + 1)
    except FileNotFoundError as error:
        raise UsageError(f"{path}: no such file") from error
    except (OSError, RuntimeError) as error:
        raise UsageError(f"{path}: could not be read: {getattr(error, 'strerror', error)}") from error
    if len(data) > _MAX_BYTES:
        message = f"{path}: file is larger than {_MAX_BYTES // 1_000_000} MB"
        raise UsageError(message, hint="check that this is the correct file")
    try:
        # Editors on Windows write a byte order mark.
        return re.sub(r"\r\n?", "\n", data.decode("utf-8-sig"))
    except UnicodeDecodeError as error:
        line = error.object[: error.start].count(b"\n") + 1
        raise UsageError(f"{path}: line {line}: not UTF-8 text", hint="save the file as UTF-8") from error


def unquote_number(value: Any) -> Any:
    """Return the number in a string such as ``"50"`` or ``"1.5"``, and any other *value* unchanged."""
    match = re.fullmatch(r"[+-]?[0-9]{1,18}(\.[0-9]{1,18})?", value.strip()) if isinstance(value, str) else None
    if match is None:
        return value
    return float(match[0]) if match[1] else int(match[0])


def _syntax_error(path: Path, text: str, error: tomllib.TOMLDecodeError) -> UsageError:
    # Before Python 3.14, the error has its position only in its text.
    reason, line, column = _SYNTAX_ERROR.findall(str(error))[0]
    line = line or text.rstrip().count("\n") + 1
    start = f"{path}: line {line}: invalid TOML"
    if reason.startswith(("Cannot ", "Duplicate ")):
        # These messages quote the key, which may be a secret that was pasted in the wrong place.
        return UsageError(f"{start}: a key or table is defined twice", hint="remove or rename one of the definitions")
    return UsageError(f"{start}: {reason} (at {column or 'the end of the file'})", hint=_SYNTAX_HINT)
