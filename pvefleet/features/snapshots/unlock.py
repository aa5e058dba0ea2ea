"""``snapshot.unlock``: remove a lock that a task left behind. ``guest.unlock`` also removes other locks."""

from __future__ import annotations

from dataclasses import dataclass
from typing import ClassVar

from pvefleet.facts.base import QUORUM
from pvefleet.facts.guests.configs import GUEST_CONFIGS
from pvefleet.facts.guests.held import HELD_GUESTS
from pvefleet.facts.guests.listing import GUESTS
from pvefleet.features.guests.steps.guest_lanes import READS
from pvefleet.features.guests.unlock import RemoveLock


@dataclass(frozen=True, slots=True)
class UnlockGuest(RemoveLock):
    """Remove a lock that a known kind of task left behind."""

    name = "snapshot.unlock"
    any_lock: ClassVar[bool] = False
    reads = frozenset({QUORUM, GUESTS, GUEST_CONFIGS, HELD_GUESTS, *READS})
