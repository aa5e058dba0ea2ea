"""The status line of a poll: which nodes have responded, and which are still awaited."""

from __future__ import annotations

from collections.abc import Sequence
from math import ceil

from pvefleet.core.formatting import duration, listed, named
from pvefleet.transport.waiting import WaitSnapshot

_NAME_ALL_UP_TO = 8
"""Up to this number of nodes, all nodes are named."""
_MAX_NAMES = 2
"""The number of awaited nodes that are named in a larger cluster."""


def waiting_line(waits: WaitSnapshot, seconds: float, width: int) -> str:
    """Return the status line after *seconds*, at most *width* columns wide. It is empty until a node is contacted."""
    asked, answered, awaited, probed = len(waits.asked), waits.answered, waits.awaited, waits.probed
    text, timeouts = "", dict(waits.busy)
    for max_names in (_NAME_ALL_UP_TO, _MAX_NAMES, 0) if asked <= _NAME_ALL_UP_TO else (_MAX_NAMES, 0):
        parts = []
        if answered:
            parts.append(
                f"{', '.join(answered) if max_names == _NAME_ALL_UP_TO else f'{len(answered)} of {asked}'} responded"
            )
        if others := [name for name in awaited if name not in timeouts]:
            parts.append(f"waiting for {_listed(others, max_names)}")
        if timeouts:
            longest = duration(ceil(max(timeouts.values())))
            parts.append(f"high load on {_listed(list(timeouts), max_names)}, waiting up to {longest}")
        if probed and not awaited:
            parts.append(f"probing {_listed(probed, max_names)} for signs of life")
        text = "; ".join(parts)
        if text and seconds >= 1:
            text += f" ({duration(int(seconds))})"
        if len(text) <= width:
            break
    return text[:width]


def _listed(names: Sequence[str], max_names: int) -> str:
    """Return *max_names* names and the number of remaining names. With 0, several nodes are only counted."""
    return listed(names, max_names) if max_names else named(names, "node")
