"""jc's parsers of common commands, with the validation that jc omits. Only this module imports jc, and does so lazily.

Given an error message or empty input, jc returns an empty list or a meaningless record. This module checks the text
before parsing, checks the result afterwards, and raises ParseError for any incomplete answer.
Commands with JSON output (``ip -j``, ``lsblk -J``, ``findmnt -J``) need no text parser.

These parsers of jc are unsuitable. ``hosts`` fails on a line without a name. ``proc-pid-mountinfo`` fails on an option
with two equals signs, and drops the address of an NFS server. ``systemctl`` parses the legend of its list as a unit.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from parsers.errors import ParseError


@dataclass(frozen=True, slots=True)
class _Expected:
    """The requirements for a command's output.

    Attributes:
        text: a multi-line pattern that must match somewhere in the text.
        keys: the keys that must have a value in every record.
        refuse: a pattern that must not occur in the text, and the reason to report if it does.
    """

    text: re.Pattern[str]
    keys: frozenset[str]
    refuse: tuple[re.Pattern[str], str] | None = None


def _expected(text: str, *keys: str, refuse: tuple[str, str] | None = None) -> _Expected:
    refused = (re.compile(refuse[0], re.MULTILINE), refuse[1]) if refuse else None
    return _Expected(re.compile(text, re.MULTILINE), frozenset(keys), refused)


_ROUNDED = r"^\t\s*\S+\s+[A-Z]+(?:\s+[0-9.]+[KMGTP]?)*\s+[0-9.]+[KMGTP]\b"

EXPECTED: Mapping[str, _Expected] = {
    "fstab": _expected(r"^(?:\S+[ \t]+){4}\d", "fs_spec", "fs_file", "fs_vfstype", "fs_mntops"),
    "x509-cert": _expected(r"^-----BEGIN CERTIFICATE-----\r?$", "tbs_certificate", "signature_value"),
    "zpool-status": _expected(
        r"^\s*pool: \S+\n\s*state: \S",
        "pool",
        "state",
        "config",
        refuse=(_ROUNDED, "the output has rounded numbers, which jc would treat as exact; use zpool status -p"),
    ),
}
"""The jc parsers that may be used, with the requirements for their input and output."""


def read(parser: str, text: str) -> list[dict[str, Any]]:
    """Return the records that jc's *parser* finds in *text*.

    Args:
        parser: one of :data:`EXPECTED`.
        text: the command's standard output.

    Returns:
        At least one record, each with all required keys.

    Raises:
        KeyError: *parser* is not in :data:`EXPECTED`.
        ParseError: the output has a different format, or jc could not parse it.
    """
    expected = EXPECTED[parser]
    beginning = next((line for line in text.splitlines() if line.strip()), "")
    if not expected.text.search(text):
        raise ParseError(parser, "the text is not the output of this command", beginning)
    if expected.refuse and (match := expected.refuse[0].search(text)):
        raise ParseError(parser, expected.refuse[1], match[0].strip(), text[: match.start()].count("\n") + 1)
    records = _jc(parser, text, beginning)
    if not records:
        raise ParseError(parser, "the output contains no record", beginning)
    for record in records:
        missing = sorted(key for key in expected.keys if record.get(key) in (None, "", [], {}))
        if missing:
            raise ParseError(parser, f"a record is missing {', '.join(missing)}", beginning)
    return records


def _jc(parser: str, text: str, beginning: str) -> list[dict[str, Any]]:
    import jc

    try:
        found = jc.parse(parser, text, quiet=True)
    except Exception as error:
        # jc does not wrap the exceptions of its parsers: KeyError, IndexError, ValueError and its own errors.
        raise ParseError(
            parser, f"jc could not parse the output: {type(error).__name__}: {error}", beginning
        ) from error
    records = [found] if isinstance(found, dict) else found
    if not isinstance(records, list) or not all(isinstance(record, dict) for record in records):
        raise ParseError(parser, "the output contains no record", beginning)
    return records
