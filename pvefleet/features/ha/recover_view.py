"""Print why an HA resource is stuck, and the methods to recover it."""

from __future__ import annotations

import sys

from rich.console import Console
from rich.text import Text

from pvefleet.cli.views.console import console as console_on
from pvefleet.cli.views.console import indented
from pvefleet.cli.views.findings import print_findings
from pvefleet.cli.views.heading import print_heading
from pvefleet.cli.views.prompt import ask_text
from pvefleet.cli.views.untrusted_text import sanitized
from pvefleet.core.advice import fix_parts
from pvefleet.core.findings.ha import NO_CRM_MASTER
from pvefleet.core.program import PROGRAM
from pvefleet.features.ha.recover_report import RecoverReport

_RUNS = {True: "running", False: "stopped", None: "power state unknown"}
_INDENT = 9


def print_recover(report: RecoverReport, console: Console) -> None:
    """Print the guest, the known causes, and each recovery method with its impact and command."""
    is_outdated = any(finding.code == NO_CRM_MASTER.code for finding in report.findings)
    style = "bad" if report.ways or is_outdated else "good"
    state = Text(f"HA state {report.state}" if report.state else "not managed yet", style)
    lines = [("Guest", Text.assemble(report.guest, ": ", state, f"; {_RUNS[report.running]} on {report.node}"))]
    lines += [("Cause" if index == 0 else "", Text(reason)) for index, reason in enumerate(report.reasons)]
    print_heading(report, lines, console)
    if report.journal:
        console.print()
        for line in report.journal:
            console.print(Text(line, "unseen"))
    console.print()
    if is_outdated:
        console.print(Text("This HA state may be outdated. HA recovers nothing without an active CRM master.", "bad"))
    elif report.state == "fence":
        console.print(Text(f"HA has not recovered the resource yet. Check the progress: {PROGRAM} ha.status"))
    elif not report.ways:
        console.print(Text("The HA resource is not in error or recovery state. There is nothing to recover.", "good"))
    if report.repairs:
        console.print(Text("Repair the cause first, or the guest fails to start again.", "title"))
        for text, is_command in fix_parts(report.repairs):
            console.print(Text(f"  {text}", "hint") if is_command else Text(text), soft_wrap=is_command)
        console.print()
    for method in report.ways:
        console.print(Text.assemble((f"{method.name or '-':<{_INDENT}}", "title"), method.does))
        console.print(indented(Text(f"impact: {method.costs}"), _INDENT))
        console.print(Text(" " * _INDENT + method.command, "hint"), soft_wrap=True)
    if report.findings:
        console.print()
        print_findings(report.findings, console, if_none="")


def ask_recovery_method(report: RecoverReport) -> str:
    """Show the recovery methods on standard error and return the name that is typed; empty to cancel."""
    print_recover(sanitized(report), console_on(sys.stderr))
    return ask_text(
        f"Recovery option ({', '.join(method.name for method in report.ways if method.name)}; Enter cancels): "
    )
