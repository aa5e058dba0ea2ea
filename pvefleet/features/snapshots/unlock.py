"""``snapshot.unlock``: remove a lock that a task left behind. ``guest.unlock`` also removes other locks."""

from __future__ import annotations

from dataclasses import dataclass
from typing import ClassVar

from pvefleet.facts.base import QUORUM
from pvefleet.features.guests.unlock import RemoveLock


@dataclass(frozen=True, slots=True)
class UnlockGuest(RemoveLock):
    """Remove a lock that a known kind of task left behind."""

    name = "snapshot.unlock"
    any_lock: ClassVar[bool] = False
    extra_reads = frozenset({QUORUM})
