"""Estimate when the guests of a failed node last wrote data, by that node's clock, which also dates its replicas.

The other nodes know only when they lost contact; an isolated node keeps running until it is powered off. Its clock may
also have been wrong, and a replica that looks too new would make the data loss look too small.
"""

from __future__ import annotations

from dataclasses import dataclass

from pvefleet.model.ha.state import HaModel

_LRM_INTERVAL = 10
"""Seconds between two status updates of a node's LRM."""
_LRM_MAX_SILENCE = 60
"""An LRM that had not updated its status for this many seconds before its node was lost was not running."""


@dataclass(frozen=True, slots=True)
class LastWriteBounds:
    """Bounds on the last write of a node's guests, in Unix time by the node's own clock.

    Attributes:
        alive: the node was certainly running until this time.
        gone: the other nodes had lost contact by this time.
        latest: the guests may have written until this time, if the node was only isolated at first.
    """

    alive: int
    gone: int
    latest: int


def last_write_bounds(
    ha: HaModel, node: str, *, missed: int, now: float, died: float | None, notice: float = 0.0
) -> LastWriteBounds:
    """Return the bounds for *node*, using its last LRM status, which has a timestamp by the node's own clock.

    Args:
        missed: when the other nodes lost contact, or 0 if they have not.
        now: the current time on the other nodes.
        died: when the node went down according to the operator, or None if that was not stated.
        notice: the maximum seconds that the other nodes need to notice a dead node.
    """
    gone = missed if died is None else max(missed, int(died))
    latest = max(gone, int(now)) if died is None else gone
    reported = next((lrm.status.timestamp for lrm in ha.lrms if lrm.name == node and lrm.status), None)
    # A status dated after the loss of contact means that the node's clock was ahead by at least that much.
    ahead = reported + _LRM_INTERVAL - missed if reported is not None and reported > missed > 0 else 0
    # The node's own status proves that it was alive, by the same clock that dates its replicas.
    alive = reported if reported is not None and reported > missed - _LRM_MAX_SILENCE else missed - int(notice)
    return LastWriteBounds(alive, gone + ahead, latest + ahead)
