"""Prints why HA does no more for a guest, and the ways out."""

from __future__ import annotations

import sys

from rich.console import Console
from rich.text import Text

from pvefleet.ha.recover_report import RecoverReport
from pvefleet.views.console import console as console_on
from pvefleet.views.console import indented
from pvefleet.views.findings import print_findings
from pvefleet.views.heading import print_heading
from pvefleet.views.prompt import ask_text
from pvefleet.views.untrusted_text import cleaned

_RUNS = {True: "running", False: "stopped", None: "power state unknown"}
_INDENT = 9


def print_recover(report: RecoverReport, console: Console) -> None:
    """Print the guest, what was seen of the cause, and each way with what it costs and how it is typed."""
    state = Text(f"HA state {report.state}" if report.state else "not managed yet", "bad" if report.ways else "good")
    lines = [("Guest", Text.assemble(report.guest, ": ", state, f"; {_RUNS[report.running]} on {report.node}"))]
    lines += [("Cause" if at == 0 else "", Text(reason)) for at, reason in enumerate(report.reasons)]
    print_heading(report, lines, console)
    if report.journal:
        console.print()
        for line in report.journal:
            console.print(Text(line, "unseen"))
    console.print()
    if not report.ways:
        console.print(Text("The HA resource is not in error or recovery state. There is nothing to recover.", "good"))
    for way in report.ways:
        console.print(Text.assemble((f"{way.name or '-':<{_INDENT}}", "title"), way.does))
        console.print(indented(Text(f"impact: {way.costs}"), _INDENT))
        console.print(indented(Text(way.command, "hint"), _INDENT), soft_wrap=True)
    if report.findings:
        console.print()
        print_findings(report.findings, console, well="")


def ask_way(report: RecoverReport) -> str:
    """Show the ways on standard error, and return the name that is typed; empty for none of them."""
    print_recover(cleaned(report), console_on(sys.stderr))
    return ask_text(f"Recovery option ({', '.join(way.name for way in report.ways if way.name)}; Enter cancels): ")
