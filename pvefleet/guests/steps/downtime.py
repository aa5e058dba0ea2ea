"""The lines on downtime and data loss that are shown directly above the prompt of a plan."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Protocol

from pvefleet.core.formatting import listed, span
from pvefleet.guests.steps.guest_marks import TYPE_LABELS

_EXACT_SECONDS = 600


class Affected(Protocol):
    """A guest that a plan stops, starts or moves."""

    @property
    def vmid(self) -> int:
        """The guest's ID."""

    @property
    def type(self) -> str:
        """``qemu`` or ``lxc``."""


class Migrated(Affected, Protocol):
    """A guest that a plan migrates."""

    @property
    def running(self) -> bool:
        """Whether the guest is running before and after the migration."""


def impact_line(effect: str, guests: Iterable[Affected]) -> tuple[str, ...]:
    """Return one line with *effect* and the guests that it applies to, or no line if there are no guests."""
    labels = [f"{TYPE_LABELS[kind]} {vmid}" for vmid, kind in sorted({(guest.vmid, guest.type) for guest in guests})]
    return (f"{effect}: {listed(labels)}",) if labels else ()


def migration_impact(guests: Iterable[Migrated], *, and_back: bool = False) -> tuple[str, ...]:
    """Return the downtime of the running *guests*. With *and_back*, the plan also migrates them back."""
    running = [guest for guest in guests if guest.running]
    restart = "short downtime for each restart migration" if and_back else "short downtime (restart migration)"
    return (
        *impact_line("no downtime (live migration)", (guest for guest in running if guest.type == "qemu")),
        *impact_line(restart, (guest for guest in running if guest.type == "lxc")),
    )


def data_loss_line(seconds: Mapping[str, int]) -> str:
    """Return the greatest loss among guests that start from replicas. *seconds* has the loss by guest name."""
    worst = max(seconds, key=seconds.__getitem__)
    amount = f"{seconds[worst]} s" if seconds[worst] < _EXACT_SECONDS else f"about {span(seconds[worst])}"
    return f"worst-case data loss: {amount} of writes ({worst})"
