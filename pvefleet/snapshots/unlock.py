"""``snapshot.unlock``: remove a stale lock from a guest, even while an unrelated node is unreachable."""

from __future__ import annotations

from dataclasses import dataclass
from typing import ClassVar

from pvefleet.guests.unlock import RemoveLock


@dataclass(frozen=True, slots=True)
class UnlockGuest(RemoveLock):
    """Remove a lock that a known kind of task left behind. Only the nodes that can run that task must be read."""

    name: ClassVar[str] = "snapshot.unlock"
    any_lock: ClassVar[bool] = False
