"""The report of ``run.report``: the timeline of a run's steps and of each node's quorum."""

from __future__ import annotations

from dataclasses import dataclass

from pvefleet.core.errors import ExitCode
from pvefleet.core.guest_outage import GuestOutage
from pvefleet.engine.reports.runs import RunReport


@dataclass(frozen=True, slots=True)
class Span:
    """One attempt at a step. Times are seconds since the start of the run, by the clock of the journal's writer.

    Attributes:
        step: the step's id.
        title: the step's description.
        begun: when the step's turn came. From then until it acted, its gate was checked.
        acted: when the gate passed; None if the step did not act.
        ended: the time of the step's last journal entry.
        phase: the phase in that entry.
        why: what was observed.
    """

    step: str
    title: str
    begun: int
    acted: int | None
    ended: int
    phase: str
    why: str


@dataclass(frozen=True, slots=True)
class QuorumPeriod:
    """A period during which a node's corosync logged no change of state.

    Attributes:
        since: seconds since the start of the run, by the node's clock; 0 for the state before the run.
        quorate: whether the node was quorate; None if corosync was not running, or is not known to have been.
        members: the number of members, including the node; None after the last entry of a log that ends abruptly.
    """

    since: int
    quorate: bool | None
    members: int | None


@dataclass(frozen=True, slots=True)
class NodeQuorum:
    """A node's quorum periods in order. Empty if its system journal could not be read or has no such entries."""

    node: str
    spells: tuple[QuorumPeriod, ...]


@dataclass(frozen=True, slots=True)
class TimelineReport:
    """The timeline of a run.

    Attributes:
        cluster: the cluster's name.
        run: the run and its outcome.
        seconds: the time from the first to the last journal entry.
        spans: the attempts at steps, in the order in which they ended.
        quorum: the quorum history from each node's system journal. A node that lost power could not log that.
        exit_code: 0.
        guests: for a failover, the downtime and the data loss of each guest that it has moved.
    """

    cluster: str
    run: RunReport
    seconds: int
    spans: tuple[Span, ...]
    quorum: tuple[NodeQuorum, ...]
    exit_code: ExitCode = ExitCode.OK
    guests: tuple[GuestOutage, ...] = ()
