"""The report of ``node.check-db``, as a pure function of the facts."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from enum import StrEnum

from pvefleet.core.finding import Finding
from pvefleet.core.findings.database import DATABASE_DAMAGED, DATABASE_STOPS_PMXCFS
from pvefleet.core.report import ClusterReport
from pvefleet.features.recovery.database import sources
from pvefleet.features.recovery.database.sources import BackupFit, RatedBackup
from pvefleet.features.recovery.sources.database_check import DATABASE_CHECK, DatabaseDefect
from pvefleet.features.reporting.fields import common_fields
from pvefleet.model.cluster import Cluster
from pvefleet.model.node import ClusterNode
from pvefleet.model.nodes.health import unread_source_findings
from pvefleet.model.nodes.unreachable import unreachable_node_findings
from pvefleet.model.unread_sources import timeout_findings

_MAX_EVIDENCE = 8


class DatabaseResult(StrEnum):
    """The state of a node's database."""

    INTACT = "intact"
    DAMAGED = "damaged"
    STOPS_PMXCFS = "stops-pmxcfs"
    UNKNOWN = "unknown"


@dataclass(frozen=True, slots=True)
class DatabaseBackupRow:
    """A backup on the node. *reason* says why it is unusable or unverified."""

    path: str
    version: int | None
    written_at: str | None
    fit: BackupFit
    reason: str


@dataclass(frozen=True, slots=True)
class DatabaseRow:
    """One node's database. Values that could not be read are None.

    Attributes:
        written_at: the time of the last write, in UTC and ISO 8601.
        entries: the number of readable files and directories.
        backups: the backups on the node, newest first. They are checked only if the database is damaged.
    """

    node: str
    result: DatabaseResult
    pmxcfs_running: bool | None
    version: int | None = None
    written_at: str | None = None
    entries: int | None = None
    wal_bytes: int | None = None
    defects: tuple[DatabaseDefect, ...] = ()
    backups: tuple[DatabaseBackupRow, ...] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class DatabaseReport(ClusterReport):
    """The state of the pmxcfs database on the selected nodes."""

    nodes: tuple[DatabaseRow, ...]

    scope = "the pmxcfs database"


def database_report(cluster: Cluster, names: Sequence[str]) -> DatabaseReport:
    """Return the report for the nodes *names*, or for all nodes if none is named."""
    nodes = [node for node in cluster.nodes if node.name in names] or list(cluster.nodes)
    rows, selected = tuple(_row(cluster, node) for node in nodes), {node.name for node in nodes}
    findings = [finding for row in rows for finding in _defect_findings(row)]
    for node in nodes:
        findings += unread_source_findings(node, (node[DATABASE_CHECK],)) if node.responded else ()
    others = (*unreachable_node_findings(cluster, cluster.membership), *timeout_findings(cluster, findings))
    findings += [finding for finding in others if finding.subject in selected]
    fields = common_fields(cluster, findings, nodes_read=sum(node.responded for node in nodes), timeouts_reported=True)
    fields["nodes_total"] = len(nodes)
    return DatabaseReport(**fields, nodes=rows)


def _row(cluster: Cluster, node: ClusterNode) -> DatabaseRow:
    check, running = node[DATABASE_CHECK].or_none, node.pmxcfs.value.mounted if node.pmxcfs.or_none else None
    if check is None:
        return DatabaseRow(node.name, DatabaseResult.UNKNOWN, running)
    copy = check.copy
    damage = DatabaseResult.STOPS_PMXCFS if copy.stops_pmxcfs else DatabaseResult.DAMAGED
    return DatabaseRow(
        node.name,
        damage if copy.defects else DatabaseResult.INTACT,
        running,
        copy.version or None,
        sources.write_time(copy) or None,
        copy.entries,
        check.wal_bytes,
        copy.defects,
        tuple(map(_backup_row, sources.rated_backups(cluster, node))) if copy.defects else (),
    )


def _backup_row(rated: RatedBackup) -> DatabaseBackupRow:
    copy = rated.backup.copy
    version, written_at = (copy.version or None, sources.write_time(copy) or None) if copy else (None, None)
    return DatabaseBackupRow(rated.backup.path, version, written_at, rated.fit, rated.reason)


def _defect_findings(row: DatabaseRow) -> Iterator[Finding]:
    defects = sorted(row.defects, key=lambda defect: not defect.stops_pmxcfs)
    evidence = [str(defect) for defect in defects[:_MAX_EVIDENCE]]
    evidence += [f"and {len(defects) - _MAX_EVIDENCE} more, which --json lists"] if defects[_MAX_EVIDENCE:] else []
    if row.result is DatabaseResult.STOPS_PMXCFS:
        consequence = "will not start again" if row.pmxcfs_running else "cannot start"
        message = f"pmxcfs {consequence} on {row.node}: its database is damaged"
        yield DATABASE_STOPS_PMXCFS.finding(row.node, message, evidence)
    elif row.result is DatabaseResult.DAMAGED:
        yield DATABASE_DAMAGED.finding(row.node, f"the pmxcfs database of {row.node} is damaged", evidence)
