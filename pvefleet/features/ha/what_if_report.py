"""The report of ``ha.what-if``."""

from __future__ import annotations

from dataclasses import dataclass

from pvefleet.core.report import ClusterReport
from pvefleet.features.ha.forecast import OutcomeKind


@dataclass(frozen=True, slots=True)
class GuestForecast:
    """The predicted outcome for one guest.

    Attributes:
        sid: the resource ID, such as ``vm:100``.
        vmid: the guest's ID.
        name: the guest's name; empty if it has none.
        under_ha: whether the guest is an HA resource. HA takes no action for some of those either.
        source: the guest's current node.
        target: the node on which the guest would end up; None if that is no online node.
        fate: see :class:`OutcomeKind`.
        runs: whether the guest would be running.
        why: what blocks the guest's move, or the command that the operator would have to run; otherwise empty.
        unknown: the sources that were not read. If there are any, *fate* and *runs* only state what HA would try.
    """

    sid: str
    vmid: int
    name: str
    under_ha: bool
    source: str
    target: str | None
    fate: OutcomeKind
    runs: bool
    why: str
    unknown: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class NodeForecast:
    """The predicted load of a remaining node.

    Attributes:
        guests_before, guests_after: the number of running guests on the node.
        arriving, leaving: the memory of the guests that arrive and leave, in bytes.
        free: the memory that is available to guests now, in bytes; None if it was not read.
    """

    name: str
    guests_before: int
    guests_after: int
    arriving: int
    leaving: int
    free: int | None

    @property
    def fits(self) -> bool:
        """Whether the node has enough free memory. True if its free memory is unknown."""
        return self.free is None or self.arriving - self.leaving <= self.free


@dataclass(frozen=True, slots=True)
class WhatIfReport(ClusterReport):
    """The report of ``ha.what-if``. All of its results are estimates.

    Attributes:
        lost, drained: the nodes that fail and that are drained in the scenario.
        rule: a description of the rule that the scenario adds; empty if it adds none.
        scheduling: the CRM's scheduler: ``basic``, ``static`` or ``dynamic``.
        estimate: clauses that describe how the estimate was made and what it ignores.
        guests: all HA resources, and the non-HA guests on the lost and drained nodes.
        nodes: the nodes that can receive guests.
    """

    lost: tuple[str, ...]
    drained: tuple[str, ...]
    rule: str
    scheduling: str
    estimate: tuple[str, ...]
    guests: tuple[GuestForecast, ...]
    nodes: tuple[NodeForecast, ...]
