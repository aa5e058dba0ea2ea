"""Group guests into waves by ``startup: order=,up=``, as ``startall`` and ``stopall`` do on each node.

Guests start in ascending order, with unordered guests last, and stop in reverse. Here an order also waits for the
previous order on the other nodes. Within one order, a node starts its guests by VMID, and a guest's ``up=`` delays the
node's following guests even if they have the same order.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable

from pvefleet.guest_power.premise import PowerGuest

Wave = tuple[PowerGuest, ...]
"""Guests that are changed at the same time."""


def start_waves(guests: Iterable[PowerGuest], *, with_delays: bool = True) -> tuple[Wave, ...]:
    """Return the guests in the order in which they are started. Without *with_delays*, ``up=`` is ignored."""
    delays: Counter[tuple[int | None, str]] = Counter()
    waves: defaultdict[tuple[bool, int, int], list[PowerGuest]] = defaultdict(list)
    for guest in sorted(guests, key=lambda guest: guest.vmid):
        order = guest.startup.order
        waves[order is None, order or 0, delays[order, guest.node]].append(guest)
        if with_delays and guest.startup.up:
            delays[order, guest.node] += 1
    return tuple(tuple(waves[position]) for position in sorted(waves))


def stop_waves(guests: Iterable[PowerGuest]) -> tuple[Wave, ...]:
    """Return the guests in the order in which they are shut down or stopped."""
    return tuple(wave[::-1] for wave in reversed(start_waves(guests, with_delays=False)))
