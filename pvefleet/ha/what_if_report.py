"""The report of ``ha.what-if``."""

from __future__ import annotations

from dataclasses import dataclass

from pvefleet.cluster.report import ClusterReport
from pvefleet.ha.forecast import Fate


@dataclass(frozen=True, slots=True)
class GuestFate:
    """What would become of one guest.

    Attributes:
        sid: ``vm:100``.
        vmid: its number.
        name: its name; empty without one.
        under_ha: is it under HA? HA leaves some of those alone as well.
        source: the node that it is on.
        target: the node where it would be; None: nowhere that lives.
        fate: see :class:`Fate`.
        runs: would it run then?
        why: what keeps it from where it should be, or who would have to help; empty where there is nothing to say.
        unknown: the sources that were not read. If there are any, *fate* and *runs* only state what HA would try.
    """

    sid: str
    vmid: int
    name: str
    under_ha: bool
    source: str
    target: str | None
    fate: Fate
    runs: bool
    why: str
    unknown: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class NodeFate:
    """What a node that is left would have to run.

    Attributes:
        guests_before, guests_after: how many run there.
        arriving, leaving: memory of the guests that come and go, in bytes.
        free: memory that guests could take there now, in bytes; None where it was not read.
    """

    name: str
    guests_before: int
    guests_after: int
    arriving: int
    leaving: int
    free: int | None

    @property
    def fits(self) -> bool:
        """Is there room, as far as anybody could see?"""
        return self.free is None or self.arriving - self.leaving <= self.free


@dataclass(frozen=True, slots=True)
class WhatIfReport(ClusterReport):
    """The whole of ``ha.what-if``: an estimate.

    Attributes:
        lost, drained: the nodes that are supposed to be so.
        rule: the rule that is supposed to be there, in words; empty for none.
        scheduling: how the HA manager compares nodes: ``basic``, ``static`` or ``dynamic``.
        estimate: all of this is one; how it was made, and what it leaves out, a clause each.
        guests: every guest under HA, and those beside it on the lost and drained nodes.
        nodes: those that would take guests.
    """

    lost: tuple[str, ...]
    drained: tuple[str, ...]
    rule: str
    scheduling: str
    estimate: tuple[str, ...]
    guests: tuple[GuestFate, ...]
    nodes: tuple[NodeFate, ...]
