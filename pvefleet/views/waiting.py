"""Who has answered and who is waited for, in words that fit on a line."""

from __future__ import annotations

from collections.abc import Sequence
from math import ceil

from pvefleet.core.formatting import duration

_FEW = 8
"""So many nodes are all told by their names."""
_SOME = 2
"""So many of those that are waited for, where there are more."""


def waiting_line(
    *,
    asked: int,
    answered: Sequence[str],
    awaited: Sequence[str],
    sought: Sequence[str],
    seconds: float,
    room: int,
    busy: Sequence[tuple[str, float]] = (),
) -> str:
    """Return the line, in *room* columns; empty while nobody was asked.

    Args:
        asked: how many nodes were; some may neither have answered nor be waited for any more.
        sought: nodes that may be down, and are looked for.
        seconds: the time that has gone by.
        busy: awaited nodes that are busy, each with its extended timeout in seconds.
    """
    text, timeouts = "", dict(busy)
    for named in (_FEW, _SOME, 0) if asked <= _FEW else (_SOME, 0):
        parts = []
        if answered:
            parts.append(f"{', '.join(answered) if named == _FEW else f'{len(answered)} of {asked}'} responded")
        if others := [name for name in awaited if name not in timeouts]:
            parts.append(f"waiting for {_listed(others, named)}")
        if timeouts:
            longest = duration(ceil(max(timeouts.values())))
            parts.append(f"high load on {_listed(list(timeouts), named)}, waiting up to {longest}")
        if sought and not awaited:
            parts.append(f"probing {_listed(sought, named)} for signs of life")
        text = "; ".join(parts)
        if text and seconds >= 1:
            text += f" ({duration(int(seconds))})"
        if len(text) <= room:
            break
    return text[:room]


def _listed(names: Sequence[str], most: int) -> str:
    """Return *most* of the names and how many there are besides; where that is one, its name is as short."""
    if len(names) <= most + 1:
        return ", ".join(names)
    return f"{', '.join(names[:most])} and {len(names) - most} more" if most else f"{len(names)} nodes"
