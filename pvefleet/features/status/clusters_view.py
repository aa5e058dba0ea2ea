"""The terminal view of ``cluster.list``."""

from __future__ import annotations

from rich.console import Console
from rich.text import Text

from pvefleet.cli.views.console import print_next_steps
from pvefleet.cli.views.rows import Cell, Column, print_rows
from pvefleet.core.advice import run_next
from pvefleet.core.errors import ExitCode
from pvefleet.core.formatting import count
from pvefleet.core.task_call import TaskCall
from pvefleet.features.status.clusters_report import ClusterRow, ClustersReport

_HEALTH = {ExitCode.OK: ("OK", "good"), ExitCode.WARNING: ("WARNING", "warn"), ExitCode.CRITICAL: ("CRITICAL", "bad")}
_UNKNOWN = ("UNKNOWN", "warn")
_QUORUM: dict[bool | None, Cell] = {True: "yes", False: ("NO", "bad"), None: ("?", "unseen")}
_COLUMNS = (
    Column("CLUSTER"),
    Column("STATE"),
    Column("NODES READ"),
    Column("QUORUM"),
    Column("WORST FINDING", shrink_order=1),
)


def print_clusters(report: ClustersReport, console: Console) -> None:
    """Print the number of healthy clusters, one line per cluster, and the command to inspect the worst."""
    healthy = sum(not cluster.exit_code for cluster in report.clusters)
    verdict = _HEALTH.get(report.exit_code, _UNKNOWN)
    console.print(Text.assemble(verdict, f"  {healthy} of {count(len(report.clusters), 'cluster')} healthy\n"))
    print_rows(_COLUMNS, [_row(cluster) for cluster in report.clusters], console)
    if report.exit_code:
        worst = next(cluster for cluster in report.clusters if cluster.exit_code is report.exit_code)
        command = TaskCall("-H", f"@{worst.name}", "cluster.status")
        console.print()
        print_next_steps(run_next(command), console)


def _row(cluster: ClusterRow) -> list[Cell]:
    read, worst = f"{cluster.nodes_read}/{cluster.nodes_total}", cluster.worst.message if cluster.worst else "-"
    return [cluster.name, _HEALTH.get(cluster.exit_code, _UNKNOWN), read, _QUORUM[cluster.quorate], worst]
