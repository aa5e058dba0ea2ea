"""Guests of a node that is down: where each goes, what it loses, and why others stay."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from pvefleet.guests.fit import Doubt


@dataclass(frozen=True, slots=True)
class Rejected:
    """A node that could have taken a guest, and does not; *newer* is how many seconds its copy is ahead, or 0."""

    node: str
    why: str
    newer: int = 0


@dataclass(frozen=True, slots=True)
class Risk:
    """What speaks against moving one guest, and may be accepted by the code of its finding."""

    code: str
    why: str


@dataclass(frozen=True, slots=True)
class Relocated:
    """A guest that another node takes over.

    Attributes:
        moment: when the state begins that its disks go on from, in seconds since the epoch; None where all are shared.
        lost: seconds of writes that are lost with that at least, or at most where it is known when its node went off;
            0 for shared disks, None where nobody can say.
        disks: the datasets of its local disks.
        snapshot: that state's snapshots, where there are any.
        back: the datasets that are taken back to it first, because they hold something that the others do not.
        order, pause: as :class:`pvefleet.guests.guest_needs.Startup` has them.
        unlock: the lock that is taken off it; empty without one.
        risks: what was accepted for it.
        ha: what HA calls it, where it is taken from HA first; else empty.
        stale: what its configuration has and the copy has not, with the native command that mends it, a line each.
        media: the ISO images in its drives, each with the drive: one that its new node has not is taken out.
        lost_at_most: seconds of writes that are lost where its node was only cut off and has run on until now; None
            where it has not, and where nobody can say.
    """

    vmid: int
    type: str
    name: str
    target: str
    moment: int | None
    lost: int | None
    disks: tuple[str, ...]
    snapshot: str
    back: tuple[str, ...]
    start: bool
    order: int | None
    pause: int
    unlock: str
    rejected: tuple[Rejected, ...]
    risks: tuple[Risk, ...]
    ha: str = ""
    stale: tuple[str, ...] = ()
    media: tuple[tuple[str, str], ...] = ()
    lost_at_most: int | None = None


@dataclass(frozen=True, slots=True)
class NotMoved:
    """A guest that stays where it is; the *risks* that keep it may be accepted."""

    vmid: int
    type: str
    name: str
    why: str
    rejected: tuple[Rejected, ...] = ()
    risks: tuple[Risk, ...] = ()


@dataclass(frozen=True, slots=True)
class Decision:
    """What becomes of the guests of a node: who goes, in the order of their starts, and who stays, by number.

    Attributes:
        doubts: the unread sources on which the placement of a guest depends, by guest ID.
    """

    going: tuple[Relocated, ...]
    staying: tuple[NotMoved, ...]
    doubts: Mapping[int, Sequence[Doubt]] = field(default_factory=dict)
