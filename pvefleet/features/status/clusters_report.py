"""The report of ``cluster.list``."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from pvefleet.core.errors import ExitCode, worst_exit
from pvefleet.core.finding import Finding, Severity
from pvefleet.features.reporting.fields import sort_by_severity
from pvefleet.features.status.report import StatusReport


@dataclass(frozen=True, slots=True)
class ClusterRow:
    """The summary of one cluster.

    Attributes:
        name: the cluster's name in hosts.toml.
        nodes_total, nodes_read: the number of nodes, and the number that responded.
        quorate: null if no node could report it.
        worst: the most severe finding; null if there are no findings or only notes.
        exit_code: the exit code of ``cluster.status`` for this cluster.
    """

    name: str
    nodes_total: int
    nodes_read: int
    quorate: bool | None
    worst: Finding | None
    exit_code: ExitCode


@dataclass(frozen=True, slots=True)
class ClustersReport:
    """All clusters, in the order of hosts.toml.

    Attributes:
        clusters: one row per cluster.
        findings: the most severe finding of each cluster.
        exit_code: the worst exit code of any cluster.
    """

    clusters: tuple[ClusterRow, ...]
    findings: tuple[Finding, ...]
    exit_code: ExitCode

    @property
    def names(self) -> Iterator[str]:
        """The names that ``-o name`` prints."""
        return (cluster.name for cluster in self.clusters)


def clusters_report(statuses: Sequence[StatusReport]) -> ClustersReport:
    """Return a summary of each cluster's status."""
    rows = tuple(map(_row, statuses))
    worst = sort_by_severity(row.worst for row in rows if row.worst)
    return ClustersReport(rows, worst, worst_exit([row.exit_code for row in rows]))


def _row(status: StatusReport) -> ClusterRow:
    worst = next((finding for finding in status.findings if finding.severity is not Severity.INFO), None)
    return ClusterRow(
        status.cluster, status.nodes_total, status.nodes_read, status.quorum.quorate, worst, status.exit_code
    )
