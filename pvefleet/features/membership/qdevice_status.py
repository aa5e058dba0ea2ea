"""Build the ``cluster.qdevice-status`` report. Health is judged by vote and state, not by a running daemon."""

from __future__ import annotations

from dataclasses import dataclass

from pvefleet.core.findings.architecture import EVEN_VOTES, QDEVICE_VOTES_MISMATCH, TWO_NODES_WITHOUT_QDEVICE
from pvefleet.core.findings.config import CONF_FAILS_RESTART
from pvefleet.core.report import ClusterReport, QdeviceRow
from pvefleet.facts.quorum.qnetd import QnetdFacts
from pvefleet.features.membership import qnetd_checks
from pvefleet.features.reporting.fields import common_fields
from pvefleet.features.status.design_checks import architecture_findings
from pvefleet.features.status.reports import status_findings
from pvefleet.model.cluster import Cluster
from pvefleet.model.node import ClusterNode
from pvefleet.model.quorum.qdevice import qdevice_row


@dataclass(frozen=True, slots=True)
class QdeviceNodeRow:
    """The QDevice status of one node.

    Attributes:
        node: the node's name.
        state: the state that corosync-qdevice reports, such as ``Connected``, or the reason why it could not be read.
        votes: whether the node receives the QDevice's vote; None if the node does not report this.
        reaches: whether the node can reach the QNetd server's port; None if this was not tested.
    """

    node: str
    state: str
    votes: bool | None
    reaches: bool | None


@dataclass(frozen=True, slots=True)
class QnetdRow:
    """The status that the QNetd server reports.

    Attributes:
        hostname: the server's hostname.
        runs: whether corosync-qnetd is running.
        clusters: the names of the clusters that are currently connected.
    """

    hostname: str
    runs: bool
    clusters: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class QdeviceReport(ClusterReport):
    """The result of ``cluster.qdevice-status``.

    Attributes:
        qdevice: the QDevice; None if the cluster has none.
        nodes: one row per responding node; empty without a QDevice.
        server: the QNetd server; None if no node can log in to it.
    """

    scope = "the QDevice"
    task = "cluster.qdevice-status"

    qdevice: QdeviceRow | None
    nodes: tuple[QdeviceNodeRow, ...]
    server: QnetdRow | None


_VOTE_FLAG = "V"
_STATUS_PREFIXES = ("QDV", "QUO", "NOD", "OUT", CONF_FAILS_RESTART)
"""Code prefixes of the status findings that can explain a missing or unknown vote."""
_ARCHITECTURE_CODES = frozenset({TWO_NODES_WITHOUT_QDEVICE, EVEN_VOTES, QDEVICE_VOTES_MISMATCH})
"""The architecture findings that concern a QDevice."""


def qdevice_report(facts: Cluster) -> QdeviceReport:
    """Build the QDevice report from what the nodes and the QNetd server report."""
    status, architecture = status_findings(facts, facts.membership), architecture_findings(facts, facts.membership)
    findings = [
        *(finding for finding in status if finding.code.startswith(_STATUS_PREFIXES)),
        *(finding for finding in architecture if finding.code in _ARCHITECTURE_CODES),
        *qnetd_checks.foreign_client_findings(facts),
        *qnetd_checks.leftover_findings(facts),
    ]
    server = facts.qnetd.server if facts.qnetd else None
    return QdeviceReport(
        **common_fields(facts, findings),
        qdevice=qdevice_row(facts, facts.membership),
        nodes=tuple(_node_row(node, facts.qnetd) for node in facts.responding_nodes if node.qdevice),
        server=QnetdRow(server.hostname, server.runs, tuple(cluster.name for cluster in server.clusters))
        if server
        else None,
    )


def _node_row(node: ClusterNode, qnetd_facts: QnetdFacts | None) -> QdeviceNodeRow:
    device, side = node.qdevice, qnetd_facts.side(node.name) if qnetd_facts else None
    state = (
        device.value.state if device and device.or_none else device.problem.message if device and device.problem else ""
    )
    local_member = (
        next((member for member in node.quorum.value.members if member.local), None) if node.quorum.or_none else None
    )
    return QdeviceNodeRow(
        node=node.name,
        state=state,
        votes=_VOTE_FLAG in local_member.qdevice.split(",") if local_member and local_member.qdevice else None,
        reaches=side.can_connect if side else None,
    )
