"""The report of ``run.report``: a run along the time, and quorum beside it."""

from __future__ import annotations

from dataclasses import dataclass

from pvefleet.cluster.run import RunReport
from pvefleet.core.errors import ExitCode


@dataclass(frozen=True, slots=True)
class Span:
    """One attempt at a step. Times are seconds since the run's beginning, by the clock of who journalled them.

    Attributes:
        step: its id.
        title: what it does.
        begun: from when on it was its turn: until it acts, its gate is looked at.
        acted: when its gate held; None where it has not acted.
        ended: the journal's last word on it.
        phase: that word.
        why: what was seen.
    """

    step: str
    title: str
    begun: int
    acted: int | None
    ended: int
    phase: str
    why: str


@dataclass(frozen=True, slots=True)
class QuorumSpell:
    """What a node's corosync said of itself, until it said something else.

    Attributes:
        since: seconds since the run's beginning, by the node's clock; 0 for what was so before.
        quorate: None while corosync did not run, or is not known to have.
        members: how many it counted, itself among them; None after the last word of one that has gone without an end.
    """

    since: int
    quorate: bool | None
    members: int | None


@dataclass(frozen=True, slots=True)
class NodeQuorum:
    """A node's spells, the first one first; none where its journal was not read, or says nothing."""

    node: str
    spells: tuple[QuorumSpell, ...]


@dataclass(frozen=True, slots=True)
class TimelineReport:
    """A run along the time.

    Attributes:
        cluster: the cluster's name.
        run: what has become of it.
        seconds: from its first entry to its last.
        spans: its steps, as they have ended.
        quorum: by the nodes' own journals. A node that has lost its power could not write that down.
        exit_code: 0.
    """

    cluster: str
    run: RunReport
    seconds: int
    spans: tuple[Span, ...]
    quorum: tuple[NodeQuorum, ...]
    exit_code: ExitCode = ExitCode.OK
