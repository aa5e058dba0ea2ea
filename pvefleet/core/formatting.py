"""Durations and counts inside messages."""

from __future__ import annotations

from collections.abc import Sequence

_UNITS = ("B", "KiB", "MiB", "GiB", "TiB", "PiB")
_LONG = 600.0
_LISTED = 8


def span(seconds: float) -> str:
    """Return a duration in its two largest units: ``3d 4h``, ``5h 12m``, ``42m``, ``7s``."""
    whole = int(seconds)
    days, hours, minutes = whole // 86400, whole // 3600 % 24, whole // 60 % 60
    if days:
        return f"{days}d {hours}h" if hours else f"{days}d"
    if hours:
        return f"{hours}h {minutes}m" if minutes else f"{hours}h"
    return f"{minutes}m" if minutes else f"{whole}s"


def duration(seconds: float) -> str:
    """Return a duration that matters to the second: ``53 s``, and from ten minutes on ``15m``, ``4h``."""
    return f"{seconds:.0f} s" if seconds < _LONG else span(seconds)


def count(number: int, thing: str) -> str:
    """Return a number with its noun: ``1 job``, ``3 jobs``."""
    return f"{number} {thing}" if number == 1 else f"{number} {thing}s"


def size(number: int) -> str:
    """Return bytes in the largest unit of which there is at least one: ``4.0 GiB``, ``512 B``."""
    power = min(max(number.bit_length() - 1, 0) // 10, len(_UNITS) - 1)
    return f"{number / 1024**power:.1f} {_UNITS[power]}" if power else f"{number} B"


def named(names: Sequence[object], thing: str) -> str:
    """Return one by its name, and several by their number: ``pve02``, ``3 nodes``."""
    return str(names[0]) if len(names) == 1 else count(len(names), thing)


def listed(things: Sequence[object]) -> str:
    """Return the things one after another; of very many the first, and how many more there are."""
    most = len(things) if len(things) <= _LISTED + 1 else _LISTED
    more = f" and {len(things) - most} more" if len(things) > most else ""
    return f"{', '.join(map(str, things[:most]))}{more}"
