"""Format durations, counts, sizes, lists and text for messages and tables."""

from __future__ import annotations

import difflib
from collections.abc import Iterable, Sequence
from datetime import UTC, datetime

_UNITS = ("B", "KiB", "MiB", "GiB", "TiB", "PiB")
_MAX_EXACT_SECONDS = 600.0
_MAX_LISTED = 8


def span(seconds: float) -> str:
    """Return a duration in its two largest units, omitting a zero: ``3d 4h``, ``5h 12m``, ``2h``, ``42m``, ``7s``."""
    total = int(seconds)
    days, hours, minutes = total // 86400, total // 3600 % 24, total // 60 % 60
    if days:
        return f"{days}d {hours}h" if hours else f"{days}d"
    if hours:
        return f"{hours}h {minutes}m" if minutes else f"{hours}h"
    return f"{minutes}m" if minutes else f"{total}s"


def duration(seconds: float) -> str:
    """Return a duration in seconds (``53 s``), or like :func:`span` if it is ten minutes or more."""
    return f"{seconds:.0f} s" if seconds < _MAX_EXACT_SECONDS else span(seconds)


def count(number: int, thing: str) -> str:
    """Return a number with its noun: ``1 job``, ``3 jobs``."""
    return f"{number} {thing}" if number == 1 else f"{number} {thing}s"


def size(number: int) -> str:
    """Return a byte count for a sentence: ``512 B``, ``4.0 GiB``."""
    power = _largest_unit(number)
    return f"{number / 1024**power:.1f} {_UNITS[power]}" if power else f"{number} B"


def compact_size(number: int) -> str:
    """Return a byte count for a table column: ``512B``, ``4.0M``, ``1.2G``."""
    power = _largest_unit(number)
    return f"{number / 1024**power:.1f}{_UNITS[power][0]}" if power else f"{number}B"


def _largest_unit(number: int) -> int:
    """Return the index of the largest unit that is not larger than *number* bytes."""
    return min(max(number.bit_length() - 1, 0) // 10, len(_UNITS) - 1)


def named(names: Sequence[object], thing: str) -> str:
    """Return the name of a single item, or else the number of items: ``pve02``, ``3 nodes``."""
    return str(names[0]) if len(names) == 1 else count(len(names), thing)


def listed(things: Sequence[object], limit: int = _MAX_LISTED) -> str:
    """Return a comma-separated list. A long list is shortened to *limit* items and ends with ``and N more``.

    A single remaining item is as short, so it is listed.
    """
    shown = len(things) if len(things) <= limit + 1 else limit
    more = f" and {len(things) - shown} more" if len(things) > shown else ""
    return f"{', '.join(map(str, things[:shown]))}{more}"


def in_parentheses(text: str) -> str:
    """Return `` (text)``, or an empty string for an empty text, such as the cluster name of a standalone host."""
    return f" ({text})" if text else ""


def one_line(text: str) -> str:
    """Return *text* on one line, with each unprintable character replaced by a space."""
    return text if text.isprintable() else "".join(char if char.isprintable() else " " for char in text)


def selector_for(vmids: Iterable[int]) -> str:
    """Return the selector for these VMIDs."""
    return ",".join(map(str, vmids))


def suggest_similar(name: str, candidates: Iterable[str]) -> str:
    """Return ``did you mean NAME?`` for the closest of *candidates*, or an empty string if none is close."""
    close = difflib.get_close_matches(name, list(candidates), n=1, cutoff=0.6)
    return f"did you mean {close[0]}?" if close else ""


def utc_time(seconds: float) -> str:
    """Return a Unix time as reports show it. That form sorts by time, and reads the same in every time zone."""
    return f"{datetime.fromtimestamp(seconds, UTC):%Y-%m-%dT%H:%M:%SZ}"
