"""What every report about a cluster's nodes has in common."""

from __future__ import annotations

from dataclasses import dataclass

from pvefleet.core.errors import ExitCode
from pvefleet.core.finding import Finding


@dataclass(frozen=True, slots=True)
class QdeviceNode:
    """What one node says of its QDevice: ``Connected``, ``Connecting``, ``Connect failed``, or why it cannot say."""

    node: str
    state: str


@dataclass(frozen=True, slots=True)
class QdeviceRow:
    """The QDevice.

    Attributes:
        host: the QNetd server, with its port where a node said so.
        algorithm: ``ffsplit`` or ``lms``.
        votes: how many it may cast; None where that is not known.
        votes_cast: how many it casts for the main partition; None where no node could say.
        connected: names of the nodes whose QDevice is connected.
        others: nodes that were read and are not connected.
    """

    host: str
    algorithm: str
    votes: int | None
    votes_cast: int | None
    connected: tuple[str, ...]
    others: tuple[QdeviceNode, ...]


@dataclass(frozen=True, slots=True)
class QuorumRow:
    """Quorum, as the largest partition that was read sees it.

    Attributes:
        quorate: None where no node could say.
        total, expected, highest_expected, needed: votes.
        flags: votequorum's flags.
        qdevice_votes: votes the QDevice casts now; None without one.
        seen_by: names of the nodes whose views agree on this.
    """

    quorate: bool | None
    total: int | None
    expected: int | None
    highest_expected: int | None
    needed: int | None
    flags: tuple[str, ...]
    qdevice_votes: int | None
    seen_by: tuple[str, ...]


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterReport:
    """What one look at the nodes of a cluster has found; each command adds its own rows.

    Attributes:
        cluster: the cluster's name.
        taken_at: when the nodes were read, UTC ISO 8601.
        here: the node that looked at itself alone; empty for a look at all nodes.
        nodes_total, nodes_read: how many there are, how many answered.
        findings: the worst first.
        exit_code: what the command ends with.
    """

    cluster: str
    taken_at: str
    here: str
    nodes_total: int
    nodes_read: int
    findings: tuple[Finding, ...]
    exit_code: ExitCode

    @property
    def about(self) -> str:
        """What of the cluster is judged here: nothing wrong is said of that alone. Empty for all of it."""
        return ""

    @property
    def besides(self) -> str:
        """What is wrong though no finding says so, in a clause."""
        return ""

    @property
    def advice(self) -> str:
        """The command that comes next, where that is not the one of the worst finding."""
        return ""
