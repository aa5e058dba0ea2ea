"""The status line of a poll: which nodes have responded, and which are still awaited."""

from __future__ import annotations

from collections.abc import Sequence
from math import ceil

from pvefleet.core.formatting import duration

_FEW = 8
"""Up to this number of nodes, all nodes are named."""
_SOME = 2
"""The number of awaited nodes that are named in a larger cluster."""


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
    """Return the status line, at most *room* columns wide. It is empty until a node has been contacted.

    Args:
        asked: the number of nodes contacted, including nodes that have failed and are no longer awaited.
        sought: nodes that may be down and are being probed.
        seconds: the elapsed time.
        busy: awaited nodes that are busy, each with its extended timeout in seconds.
    """
    text, timeouts = "", dict(busy)
    for max_names in (_FEW, _SOME, 0) if asked <= _FEW else (_SOME, 0):
        parts = []
        if answered:
            parts.append(f"{', '.join(answered) if max_names == _FEW else f'{len(answered)} of {asked}'} responded")
        if others := [name for name in awaited if name not in timeouts]:
            parts.append(f"waiting for {_listed(others, max_names)}")
        if timeouts:
            longest = duration(ceil(max(timeouts.values())))
            parts.append(f"high load on {_listed(list(timeouts), max_names)}, waiting up to {longest}")
        if sought and not awaited:
            parts.append(f"probing {_listed(sought, max_names)} for signs of life")
        text = "; ".join(parts)
        if text and seconds >= 1:
            text += f" ({duration(int(seconds))})"
        if len(text) <= room:
            break
    return text[:room]


def _listed(names: Sequence[str], most: int) -> str:
    """Return *most* names and the number of remaining names. A single remaining name is as short, so it is listed."""
    if len(names) <= most + 1:
        return ", ".join(names)
    return f"{', '.join(names[:most])} and {len(names) - most} more" if most else f"{len(names)} nodes"
