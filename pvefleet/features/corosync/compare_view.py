"""The terminal view of ``cluster.compare``."""

from __future__ import annotations

from collections.abc import Sequence

from rich.console import Console

from pvefleet.cli.views.findings import print_findings
from pvefleet.cli.views.heading import print_heading
from pvefleet.cli.views.local_time import local_time
from pvefleet.cli.views.rows import Cell, Column, print_rows
from pvefleet.core.formatting import count
from pvefleet.core.program import PROGRAM
from pvefleet.features.corosync.compare import CompareReport, Side


def print_compare(report: CompareReport, console: Console) -> None:
    """Print one line per side with what it would lose, the winner first, and then the findings."""
    print_heading(report, [], console)
    console.print()
    if report.sides:
        _print_sides(report.sides, console)
        console.print()
    print_findings(report.findings, console, if_none=_no_findings_text(report))


def _print_sides(sides: Sequence[Side], console: Console) -> None:
    columns = [
        Column("NODES"),
        Column("VERSION", right=True),
        Column("LAST WRITE", shrink_order=1, hide_if_cut=True),
        Column("ON RECONNECT"),
    ]
    print_rows(columns, [_row(side, alone=len(sides) < 2) for side in sides], console)


def _row(side: Side, *, alone: bool) -> list[Cell]:
    outcome: Cell = ("prevails", "good") if side.wins else ("loses no changes", "good")
    if alone:
        outcome = ("the highest version prevails", "unseen")
    elif side.undone:
        outcome = (f"loses {count(len(side.undone), 'change')}", "bad")
    return [", ".join(side.nodes), str(side.version), local_time(side.written), outcome]


def _no_findings_text(report: CompareReport) -> str:
    if report.here:
        return f"To compare this version with that of another node, run on that node: {PROGRAM} cluster.compare"
    if len(report.sides) < 2:
        return "All nodes share the same /etc/pve."
    return "The nodes can be reconnected: no changes to /etc/pve will be lost."
