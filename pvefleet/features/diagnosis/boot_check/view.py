"""Print the report of ``node.check-boot`` as text."""

from __future__ import annotations

from rich.console import Console
from rich.text import Text

from pvefleet.cli.views.findings import print_findings
from pvefleet.cli.views.heading import print_heading
from pvefleet.cli.views.rows import Cell, Column, print_rows
from pvefleet.features.diagnosis.boot_check.report import BootCheckReport, BootResult, BootRow

_LABELS = {
    BootResult.FAILURE: ("fails", "bad"),
    BootResult.UNKNOWN: ("unknown", "warn"),
    BootResult.RISK: ("at risk", "warn"),
}
_LIMITS = "These checks cannot prove that a node will boot: firmware, hardware and drivers are not tested."


def print_boot_check(report: BootCheckReport, console: Console) -> None:
    """Print a line per node, the findings, and the limits of the check."""
    names = ", ".join(check.name for row in report.nodes[:1] for check in row.checks)
    lines = [("Checks", Text(names))]
    for row in report.nodes:
        if skipped := [check.name for check in row.checks if check.result is BootResult.NOT_APPLICABLE]:
            lines.append(("Skipped", Text(f"{', '.join(skipped)} on {row.node}: no known boot loader", "unseen")))
    print_heading(report, lines, console)
    console.print()
    columns = [Column("NODE"), Column("RUNNING", shrink_order=1, hide_if_cut=True), Column("NEXT KERNEL")]
    rows = [[row.node, row.running_kernel or "?", row.next_kernel or "?", _result(row)] for row in report.nodes]
    print_rows([*columns, Column("RESULT")], rows, console)
    console.print()
    print_findings(report.findings, console, if_none="No known obstacle to the next boot was found.")
    console.print(Text(_LIMITS, "unseen"))


def _result(row: BootRow) -> Cell:
    if row.result not in _LABELS:
        return "no known obstacle", "good"
    if all(check.result is BootResult.UNKNOWN for check in row.checks):
        return _LABELS[BootResult.UNKNOWN]
    label, style = _LABELS[row.result]
    return f"{label}: {', '.join(check.name for check in row.checks if check.result is row.result)}", style
