"""Times for people: in the operator's time zone, with its abbreviation. Reports, journals and JSON stay in UTC."""

from __future__ import annotations

import re
from datetime import UTC, datetime

FULL = "%Y-%m-%d %H:%M:%S %Z"

_TIMESTAMP = re.compile(
    r"""
    (?P<option>(?<!\S)--?[a-z][\w-]*\ )?        # the value of an option belongs to a command line
    (?<![^\s(\[])                               # a word of its own: backup volume IDs and file names contain times too
    (?P<time>\d{4}-\d\d-\d\dT\d\d:\d\d:\d\dZ)
    (?![\w/-]|\.\w)
    """,
    re.VERBOSE,
)


def local_time(moment: str | float, layout: str = FULL) -> str:
    """Format an ISO 8601 text, or seconds since the epoch, in the time zone of this process (``TZ``, /etc/localtime).

    A text that is not such a time is returned unchanged, so it is safe to pass an empty or already converted field.
    """
    try:
        parsed = datetime.fromisoformat(moment) if isinstance(moment, str) else datetime.fromtimestamp(moment, UTC)
        return parsed.astimezone().strftime(layout)
    except (ValueError, OverflowError, OSError):
        return str(moment)


def with_local_times(text: str) -> str:
    """Return *text* with each UTC timestamp (``2026-12-26T17:41:20Z``) converted to the operator's time zone."""
    if "Z" not in text:
        return text
    return _TIMESTAMP.sub(lambda match: match[0] if match["option"] else local_time(match["time"]), text)
