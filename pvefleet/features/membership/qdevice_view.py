"""Print the ``cluster.qdevice-status`` report."""

from __future__ import annotations

from collections.abc import Sequence

from rich.console import Console
from rich.text import Text

from pvefleet.cli.views.heading import print_heading, print_report_findings, qdevice_text
from pvefleet.cli.views.rows import Cell, Column, print_rows
from pvefleet.features.membership.qdevice_status import QdeviceNodeRow, QdeviceReport

_UNKNOWN: Cell = ("?", "unseen")


def print_qdevice(report: QdeviceReport, console: Console) -> None:
    """Print the QDevice, its QNetd server, a row per node, and the findings."""
    # A cluster that can use a QDevice has a finding with the command.
    device = qdevice_text(report.qdevice) if report.qdevice else Text("none", "unseen")
    lines = [("QDevice", device)]
    if report.server:
        served = ", ".join(report.server.clusters) or "no cluster"
        state = f"serves {served}" if report.server.runs else "corosync-qnetd is not running"
        lines.append(("Server", Text(f"{report.server.hostname}: {state}")))
    elif report.qdevice and not report.is_config_only:
        lines.append(("Server", Text("could not be read", "unseen")))
    print_heading(report, lines, console)
    if report.nodes and not report.is_config_only:
        connected = report.qdevice.connected if report.qdevice else ()
        console.print()
        columns = [Column("NODE"), Column("STATE"), Column("VOTE"), Column("TCP 5403")]
        print_rows(columns, [_row(row, connected) for row in report.nodes], console)
    console.print()
    print_report_findings(report, console)


def _row(row: QdeviceNodeRow, connected: Sequence[str]) -> list[Cell]:
    return [
        row.node,
        (row.state, "good" if row.node in connected else "bad"),
        _yes_no_cell(row.votes),
        _yes_no_cell(row.reaches),
    ]


def _yes_no_cell(value: bool | None) -> Cell:
    return _UNKNOWN if value is None else ("yes", "good") if value else ("no", "bad")
