"""The report of ``cluster.list``."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from pvefleet.cluster.report_fields import by_severity
from pvefleet.cluster.status import StatusReport
from pvefleet.core.errors import ExitCode, worst_exit
from pvefleet.core.finding import Finding, Severity


@dataclass(frozen=True, slots=True)
class ClusterRow:
    """One cluster.

    Attributes:
        name: as hosts.toml has it.
        nodes_total, nodes_read: how many there are, how many answered.
        quorate: null where no node could say.
        worst: its worst finding; null where it has none, or notes alone.
        exit_code: that of its ``cluster.status``.
    """

    name: str
    nodes_total: int
    nodes_read: int
    quorate: bool | None
    worst: Finding | None
    exit_code: ExitCode


@dataclass(frozen=True, slots=True)
class ClustersReport:
    """Every cluster of hosts.toml, in its order.

    Attributes:
        clusters: one row each.
        findings: the worst of each.
        exit_code: the worst of theirs.
    """

    clusters: tuple[ClusterRow, ...]
    findings: tuple[Finding, ...]
    exit_code: ExitCode

    @property
    def names(self) -> Iterator[str]:
        """What ``-o name`` prints."""
        return (one.name for one in self.clusters)


def clusters_report(statuses: Sequence[StatusReport]) -> ClustersReport:
    """Return the gist of each cluster's status."""
    rows = tuple(map(_row, statuses))
    worst = by_severity(row.worst for row in rows if row.worst)
    return ClustersReport(rows, worst, worst_exit([row.exit_code for row in rows]))


def _row(status: StatusReport) -> ClusterRow:
    worst = next((one for one in status.findings if one.severity is not Severity.INFO), None)
    return ClusterRow(
        status.cluster, status.nodes_total, status.nodes_read, status.quorum.quorate, worst, status.exit_code
    )
