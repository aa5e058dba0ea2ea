"""What an operator must know and type before guests start from replicas."""

from __future__ import annotations

import math
from collections.abc import Sequence

from pvefleet.core.formatting import span
from pvefleet.features.failover.decision import Relocated
from pvefleet.features.guests.steps.downtime import data_loss_line, impact_line
from pvefleet.model.guests.guest import TYPE_LABELS

_INCONSISTENT = "disks may be inconsistent after an interrupted rollback"
_HOUR, _DAY, _YEAR = 3600, 86400, 365 * 86400
_LIMITS = (*(hours * _HOUR for hours in (2, 4, 8, 12)), *(days * _DAY for days in (1, 2, 4, 7, 14, 30, 90, 365)))


def accepted_losses(guests: Sequence[Relocated], seconds: int, *, rpo: float | None) -> list[str]:
    """Return the ends of the texts that confirm a loss of up to *seconds*. The plan asks for the first.

    Every text has a limit, so one that a script passes never confirms a greater loss than its author has chosen. The
    limits are coarse, so that the text of a plan is still valid for the run.
    """
    is_unknown = any(guest.lost is None for guest in guests)
    if not (is_unknown or any(guest.moment is not None or guest.needs_rollback for guest in guests)):
        return ["lose 0 s"]
    plain = "accept unknown data loss" if is_unknown else "accept data loss"
    limits = [limit for limit in _LIMITS if limit >= seconds] or [math.ceil(seconds / _YEAR) * _YEAR]
    limited = [f"{plain} {'and' if is_unknown else 'of'} up to {span(limit)}" for limit in limits]
    return [plain, *limited] if seconds <= max(_HOUR, rpo or 0) else limited


def worst_seconds(guests: Sequence[Relocated], last_write: int) -> int:
    """Return the greatest loss that can be calculated, if the guests kept writing until *last_write*."""
    return max([0, *(last_write - guest.moment for guest in guests if guest.moment is not None)])


def worst_loss(guests: Sequence[Relocated], last_write: int) -> str:
    """Describe the data loss if the guests kept writing until *last_write*, in seconds since the epoch."""
    seconds = {
        f"{TYPE_LABELS[guest.type]} {guest.vmid}": max(0, last_write - guest.moment)
        for guest in guests
        if guest.moment is not None
    }
    return data_loss_line(seconds) if seconds else "no data loss: the guests' disks are on shared storage"


def failover_loss(guests: Sequence[Relocated], last_write: int) -> str:
    """Describe the worst data loss of a failover, which is unknown if a replica's timestamp cannot be trusted."""
    unknown = impact_line("worst-case data loss is unknown", (guest for guest in guests if guest.lost is None))
    losses = [*unknown, *impact_line(_INCONSISTENT, (guest for guest in guests if guest.needs_rollback))]
    if not unknown and (not losses or any(guest.moment is not None for guest in guests)):
        losses.insert(0, worst_loss(guests, last_write))
    return "; ".join(losses)
