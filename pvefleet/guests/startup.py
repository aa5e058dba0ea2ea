"""The ``startup: order=,up=,down=`` option of a guest, and the shutdown timeout that follows from it."""

from __future__ import annotations

from dataclasses import dataclass

from parsers.guest_conf import GuestConf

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
    """Parse the ``startup`` option. A number without a key is the order."""
    found: dict[str, int] = {}
    for part in ((conf.get("startup") if conf else None) or "").split(","):
        key, _, value = part.strip().rpartition("=")
        if value.isdecimal():
            found[key or "order"] = int(value)
    return Startup(found.get("order"), found.get("up"), found.get("down"))


def shutdown_timeout(conf: GuestConf | None) -> int:
    """Return the value for ``--timeout`` of a command that shuts the guest down. That option overrides ``down=``."""
    return startup_of(conf).shutdown_timeout
