"""The ``startup: order=,up=,down=`` option of a guest, and the order, delays and timeouts that follow from it.

``startall`` starts a node's guests in ascending order, with unordered guests last, and ``stopall`` stops them in
reverse. Within one order, a node starts its guests by VMID, and a guest's ``up=`` delays the node's following guests.
Here a wave also waits for the previous wave on the other nodes.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from functools import lru_cache
from typing import Generic, NamedTuple, TypeVar

from parsers.guest_conf import GuestConf

G = TypeVar("G")

DEFAULT_SHUTDOWN_TIMEOUT = 180
"""Seconds. A node that shuts down gives this much to each VM and container without ``down=``."""


@dataclass(frozen=True, slots=True)
class Startup:
    """A guest's ``startup`` option. A value that is not set is None.

    Attributes:
        order: the position in the startup order.
        up: seconds to wait after this guest has started, before the next guests start.
        down: seconds that the guest gets to shut down.
    """

    order: int | None = None
    up: int | None = None
    down: int | None = None

    @property
    def shutdown_timeout(self) -> int:
        """Seconds to wait for a clean shutdown. ``down=0`` counts as not set, as it does for ``qm shutdown``."""
        return self.down or DEFAULT_SHUTDOWN_TIMEOUT


def startup_of(conf: GuestConf | None) -> Startup:
    """Return the ``startup`` option of a configuration."""
    return parse_startup((conf.get("startup") if conf else None) or "")


@lru_cache(maxsize=1024)
def parse_startup(option: str) -> Startup:
    """Parse the value of the ``startup`` option. A number without a key is the order."""
    found: dict[str, int] = {}
    for part in option.split(","):
        key, _, value = part.strip().rpartition("=")
        if value.isdecimal():
            found[key or "order"] = int(value)
    return Startup(found.get("order"), found.get("up"), found.get("down"))


def shutdown_timeout(conf: GuestConf | None) -> int:
    """Return the value for ``--timeout`` of a command that shuts the guest down. That option overrides ``down=``."""
    return startup_of(conf).shutdown_timeout


def start_rank(order: int | None) -> tuple[bool, int]:
    """Return the sort key of a startup order."""
    return order is None, order or 0


class Position(NamedTuple):
    """What decides the wave of a guest. *node* is the node that starts it."""

    vmid: int
    node: str
    order: int | None
    up: int | None


@dataclass(frozen=True, slots=True)
class Wave(Generic[G]):
    """Guests that are started or stopped at the same time.

    Attributes:
        part: counts the waves of one startup *order*, from 1.
        delay: the longest ``up=`` of the guests, in seconds.
    """

    order: int | None
    part: int
    guests: tuple[G, ...]
    delay: int

    def name(self, unordered: str) -> str:
        """Return the wave's name in step IDs, such as ``2`` or ``2.3``. *unordered* stands for a missing order."""
        order = unordered if self.order is None else str(self.order)
        return order if self.part == 1 else f"{order}.{self.part}"


def start_waves(
    guests: Iterable[G], position_of: Callable[[G], Position], *, with_delays: bool = True
) -> tuple[Wave[G], ...]:
    """Return the guests in the order in which they are started. Without *with_delays*, each order is one wave."""
    delays: Counter[tuple[int | None, str]] = Counter()
    members: defaultdict[tuple[int | None, int], list[G]] = defaultdict(list)
    for guest in sorted(guests, key=lambda guest: position_of(guest).vmid):
        _, node, order, up = position_of(guest)
        members[order, delays[order, node] + 1].append(guest)
        if with_delays and up:
            delays[order, node] += 1
    waves = (
        Wave(order, part, tuple(found), max(position_of(guest).up or 0 for guest in found))
        for (order, part), found in members.items()
    )
    return tuple(sorted(waves, key=lambda wave: (start_rank(wave.order), wave.part)))


def stop_waves(guests: Iterable[G], position_of: Callable[[G], Position]) -> tuple[Wave[G], ...]:
    """Return the guests in the order in which they are shut down or stopped."""
    return start_waves(guests, position_of, with_delays=False)[::-1]
