"""``journalctl -o json``: one JSON object per line. Exit status 0, even if there are no entries.

A value is a string, an array of bytes if it is not UTF-8, an array of strings if repeated, or null if it is too long.

Schema::

    [{"realtime": integer, "host": string, "unit": string, "identifier": string, "pid": string,
      "priority": integer|null, "message": string}]
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import dataclass

from parsers._json import Document, JsonObject, Value, read_object
from parsers._shape import Info, jc_parser
from parsers._source import Source
from parsers.errors import ParseError

NAME = "journal_json"
info = Info("`journalctl -o json` command parser", magic_commands=("journalctl",))

NOTHING = "-- No entries --"
TOO_LONG = "(a message too long to be shown)"


@dataclass(frozen=True, slots=True)
class JournalEntry:
    """One message.

    Attributes:
        realtime: the time by the node's clock, in microseconds since the epoch.
        host: the host name.
        unit: the systemd unit, such as ``corosync.service``; empty if there is none.
        identifier: the program's syslog identifier.
        pid: the program's process ID; empty if there is none.
        priority: 0 (emergency) to 7 (debug); None if the message has no priority.
        message: the text, which may have several lines.
    """

    realtime: int
    host: str
    unit: str
    identifier: str
    pid: str
    priority: int | None
    message: str


def read(text: str) -> tuple[JournalEntry, ...]:
    """Read the output of ``journalctl -o json``. Empty output means that there are no entries.

    Raises:
        ParseError: a line is not an entry.
    """
    return tuple(read_lines(Source(NAME, text).lines))


def read_lines(lines: Iterable[str]) -> Iterator[JournalEntry]:
    """Like :func:`read`, but yield the entries one at a time. The lines may include their terminators."""
    for number, raw_line in enumerate(lines, 1):
        line = raw_line.rstrip("\r\n")
        if line == NOTHING:
            continue
        if not line.startswith("{"):
            raise ParseError(NAME, "expected a JSON object", line, number)
        try:
            entry = _read(read_object(NAME, line, "an entry"))
        except ParseError as error:
            raise ParseError(NAME, error.reason, line, number) from None
        yield entry


def _read(top: JsonObject) -> JournalEntry:
    document, fields = top.document, top.values
    return JournalEntry(
        realtime=top.integer("__REALTIME_TIMESTAMP"),
        host=_text(document, fields.get("_HOSTNAME", "")),
        unit=_text(document, fields.get("_SYSTEMD_UNIT", "")),
        identifier=_text(document, fields.get("SYSLOG_IDENTIFIER", "")),
        pid=_text(document, fields.get("_PID", fields.get("SYSLOG_PID", ""))),
        priority=top.integer("PRIORITY") if "PRIORITY" in top else None,
        message=_text(document, top.required("MESSAGE")),
    )


def _text(document: Document, value: Value) -> str:
    """Convert a field to text. The value is a string, a byte array, a list of strings, or null if it was too long."""
    if value is None:
        return TOO_LONG
    if isinstance(value, str):
        return value
    parts = document.sequence(value, "a field")
    if all(isinstance(part, str) for part in parts):
        return "\n".join(parts)
    if all(isinstance(part, int) and not isinstance(part, bool) and 0 <= part < 256 for part in parts):
        return bytes(parts).decode("utf-8", "replace")
    raise document.error("a field is neither a string nor a byte array")


parse = jc_parser(read)
