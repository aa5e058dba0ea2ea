"""What an operator must know and type before guests start from replicas."""

from __future__ import annotations

from collections.abc import Sequence

from pvefleet.failover.decision import Relocated
from pvefleet.guests.steps.downtime import data_loss_line, impact_line
from pvefleet.guests.steps.guest_marks import TYPE_LABELS

_INCONSISTENT = "disks may be inconsistent after an interrupted rollback"


def accepted_loss(guests: Sequence[Relocated]) -> str:
    """Return the end of a failover's confirmation text.

    The text has no number that depends on the time of the failure, so it can be written into a script in advance. The
    three cases differ, so that consent to a smaller risk never confirms a greater one.
    """
    if any(guest.lost is None for guest in guests):
        return "accept unknown data loss"
    may_lose_data = any(guest.moment is not None or guest.needs_rollback for guest in guests)
    return "accept data loss" if may_lose_data else "lose 0 s"


def accepted_loss_of_0_2(guests: Sequence[Relocated], *, lower_bound: bool) -> str:
    """Return the end of the text that release 0.2.0 asked for. It only matches a plan with exactly this loss."""
    losses = [guest.lost for guest in guests if guest.lost is not None]
    if len(losses) < len(guests):
        return "lose nobody knows how much"
    return f"lose {max(losses)} s{' or more' if lower_bound else ''}"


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
