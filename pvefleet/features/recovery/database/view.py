"""Print the report of ``node.check-db`` as text."""

from __future__ import annotations

from rich.console import Console

from pvefleet.cli.views.findings import print_findings
from pvefleet.cli.views.heading import print_heading
from pvefleet.cli.views.rows import Cell, Column, print_rows
from pvefleet.features.recovery.database.report import DatabaseBackupRow, DatabaseReport, DatabaseResult, DatabaseRow
from pvefleet.features.recovery.database.sources import BackupFit

_RESULTS = {
    DatabaseResult.INTACT: ("intact", "good"),
    DatabaseResult.DAMAGED: ("damaged", "warn"),
    DatabaseResult.STOPS_PMXCFS: ("cannot be loaded", "bad"),
    DatabaseResult.UNKNOWN: ("unknown", "warn"),
}
_PMXCFS = {True: "running", False: "stopped", None: "?"}


def print_databases(report: DatabaseReport, console: Console) -> None:
    """Print a line per node, the backups of each damaged database, and the findings."""
    print_heading(report, [], console)
    console.print()
    names = ("NODE", "DATABASE", "PMXCFS", "VERSION", "ENTRIES", "LAST WRITE")
    print_rows([Column(name) for name in names], [_node_cells(row) for row in report.nodes], console)
    if backups := [_backup_cells(row.node, backup) for row in report.nodes for backup in row.backups]:
        console.print()
        print_rows([Column(name) for name in ("NODE", "BACKUP", "VERSION", "LAST WRITE", "USABLE")], backups, console)
    console.print()
    print_findings(report.findings, console, if_none="No damage or inconsistency was found.")


def _node_cells(row: DatabaseRow) -> list[Cell]:
    numbers = ("?" if number is None else str(number) for number in (row.version, row.entries))
    return [row.node, _RESULTS[row.result], _PMXCFS[row.pmxcfs_running], *numbers, row.written_at or "?"]


def _backup_cells(node: str, backup: DatabaseBackupRow) -> list[Cell]:
    labels = {BackupFit.USABLE: ("yes", "good"), BackupFit.UNVERIFIED: ("yes, but its cluster is unverified", "warn")}
    usable = labels.get(backup.fit, (f"no: {backup.reason}", "unseen"))
    return [node, backup.path.rpartition("/")[2], str(backup.version or "?"), backup.written_at or "?", usable]
