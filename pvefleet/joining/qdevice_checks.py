"""``cluster.qdevice-status`` as a pure function of the facts. The vote and the state count, not that a daemon lives."""

from __future__ import annotations

from dataclasses import dataclass

from pvefleet.cluster.membership import membership
from pvefleet.cluster.qdevice import qdevice_row
from pvefleet.cluster.report import ClusterReport, QdeviceRow
from pvefleet.cluster.report_fields import common
from pvefleet.facts.cluster_facts import ClusterFacts, NodeFacts
from pvefleet.facts.qnetd import QnetdFacts
from pvefleet.findings.architecture import EVEN_VOTES, QDEVICE_VOTES_DO_NOT_FIT, TWO_NODES_WITHOUT_QDEVICE
from pvefleet.joining import qnetd
from pvefleet.status.architecture import architecture_findings
from pvefleet.status.checks import status_findings


@dataclass(frozen=True, slots=True)
class QdeviceNodeRow:
    """One node's QDevice.

    Attributes:
        node: the node.
        state: ``Connected``, another word of corosync-qdevice's, or why it says nothing.
        votes: does it get the vote? None where the node does not say.
        reaches: does it reach the server's port? None where it was not asked.
    """

    node: str
    state: str
    votes: bool | None
    reaches: bool | None


@dataclass(frozen=True, slots=True)
class QnetdRow:
    """The QNetd server by its own word.

    Attributes:
        hostname: its name.
        runs: does the service run?
        clusters: names of those that it serves now.
    """

    hostname: str
    runs: bool
    clusters: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class QdeviceReport(ClusterReport):
    """The whole of ``cluster.qdevice-status``.

    Attributes:
        qdevice: the device; None where the cluster has none.
        nodes: one row per node that answered; none without a device.
        server: None where no node can log in to it.
    """

    about = "the QDevice"

    qdevice: QdeviceRow | None
    nodes: tuple[QdeviceNodeRow, ...]
    server: QnetdRow | None


_VOTE = "V"
_TOLD = ("QDV", "QUO", "NOD", "OUT")
"""Of what a status finds, what also tells why a vote is missing, or was not seen."""
_BUILD = frozenset({TWO_NODES_WITHOUT_QDEVICE, EVEN_VOTES, QDEVICE_VOTES_DO_NOT_FIT})
"""Of how the cluster is built, what a QDevice is about."""


def qdevice_report(facts: ClusterFacts) -> QdeviceReport:
    """Return how the QDevice stands, by every node's word and by the server's."""
    among = membership(facts)
    row = qdevice_row(facts, among)
    findings = [
        *(one for one in status_findings(facts, among) if one.code.startswith(_TOLD)),
        *(one for one in architecture_findings(facts, among) if one.code in _BUILD),
        *qnetd.strangers(facts),
        *qnetd.leftovers(facts),
    ]
    server = facts.qnetd.server if facts.qnetd else None
    return QdeviceReport(
        **common(facts, findings),
        qdevice=row,
        nodes=tuple(_node(node, facts.qnetd) for node in facts.responding_nodes if node.qdevice),
        server=QnetdRow(server.hostname, server.runs, tuple(one.name for one in server.clusters)) if server else None,
    )


def _node(node: NodeFacts, seen: QnetdFacts | None) -> QdeviceNodeRow:
    device, side = node.qdevice, seen.side(node.name) if seen else None
    said = (
        device.value.state if device and device.value else device.problem.message if device and device.problem else ""
    )
    own = next((one for one in node.quorum.value.members if one.local), None) if node.quorum.value else None
    return QdeviceNodeRow(
        node=node.name,
        state=said,
        votes=_VOTE in own.qdevice.split(",") if own and own.qdevice else None,
        reaches=side.reaches if side else None,
    )
