"""The report of ``runbook.drill``."""

from __future__ import annotations

from dataclasses import dataclass
from enum import StrEnum

from pvefleet.cluster.report import ClusterReport


class Way(StrEnum):
    """How a guest would run again once its node is lost."""

    HA = "ha"
    """HA starts it by itself."""
    FAILOVER = "failover"
    """By ``guest.failover``, from a copy or from shared storage."""
    BACKUP = "backup"
    """It has to be restored."""
    NONE = "none"
    """Nothing is left of it."""
    UNKNOWN = "unknown"
    """What that depends on was not read."""


@dataclass(frozen=True, slots=True)
class GuestDrill:
    """What the loss of its node would mean to one guest.

    Attributes:
        vmid: its number.
        name: its name; empty without one.
        node: where it is.
        way: see :class:`Way`.
        target: where it would start; empty for nowhere.
        moment: when the state was that it would go on from, in seconds since the epoch; None on shared storage, and
            where there is none.
        age_seconds: how old that is; 0 on shared storage, None where there is none.
        backup: what would be restored; empty for the other ways.
        obstacles: what would stop it.
        recovery_seconds: from the loss until it is started, without the time that people take and that it takes to
            boot; None where it would not be.
        measured: is that of a rehearsal? Else it is estimated.
        proven_at: when it last went that way, in a failover or a rehearsal, UTC ISO 8601; empty for never.
    """

    vmid: int
    name: str
    node: str
    way: Way
    target: str = ""
    moment: int | None = None
    age_seconds: int | None = None
    backup: str = ""
    obstacles: tuple[str, ...] = ()
    recovery_seconds: int | None = None
    measured: bool = False
    proven_at: str = ""


@dataclass(frozen=True, slots=True)
class DrillReport(ClusterReport):
    """The whole of ``runbook.drill``.

    Attributes:
        lost: the node that is supposed to be lost; empty where each guest's own is, one at a time.
        rpo_seconds, rto_seconds: the objectives of hosts.toml; None for one that it does not set.
        guests: all but templates, node by node.
    """

    about = "recovery"

    lost: str
    rpo_seconds: float | None
    rto_seconds: float | None
    guests: tuple[GuestDrill, ...]
