"""Findings of ``cluster.check`` as text, and as the output for monitoring systems."""

from __future__ import annotations

from rich.console import Console
from rich.text import Text

from pvefleet.cli.views.console import print_labeled
from pvefleet.cli.views.heading import print_heading, print_report_findings
from pvefleet.cli.views.local_time import local_time
from pvefleet.core.finding import Finding
from pvefleet.core.formatting import count
from pvefleet.features.status.check_report import CheckReport, TextReport, Waiver
from pvefleet.features.status.nagios import NagiosReport

_MAX_EVENTS = 20


def print_check(report: CheckReport, console: Console) -> None:
    """Print the open findings, one line for each waived finding, and the waivers that have no effect."""
    print_heading(report, [("Only", Text(", ".join(report.only), "warn"))] if report.only else [], console)
    console.print()
    if report.events:
        earlier = len(report.events) - _MAX_EVENTS
        console.print(
            Text.assemble(("Since yesterday", "title"), f" ({earlier} earlier events are in --json)" * (earlier > 0))
        )
        for event in report.events[-_MAX_EVENTS:]:
            print_labeled(f"  {local_time(event.at, '%a %H:%M:%S')}  ", "unseen", Text(event.text), console)
        console.print()
    print_report_findings(report, console)
    if report.waived:
        console.print()
        console.print(Text(count(len(report.waived), "waived finding"), "title"))
    for waived in report.waived:
        waiver = waived.waiver
        until = f"until {waiver.expires}, {waiver.owner}: {waiver.reason}"
        console.print(Text(f"{waived.finding.code}  {waived.finding.message} ({until})", "unseen"))
    for waiver in report.idle_waivers:
        console.print(Text(_idle_waiver_text(report, waiver), "warn"))


def _idle_waiver_text(report: CheckReport, waiver: Waiver) -> str:
    """Return why a waiver has no effect; for a wrong subject, with the subjects that would match."""
    subject = f", subject {waiver.subject}" if waiver.subject else ""
    name = f"The waiver for {waiver.code} (owner {waiver.owner}{subject})"
    if waiver in report.expired_waivers:
        return f"{name} expired on {waiver.expires}. Renew or remove the waiver."
    findings = (*report.findings, *(waived.finding for waived in report.waived))
    subjects = dict.fromkeys(_subject_text(finding) for finding in findings if finding.code == waiver.code)
    if not subjects:
        return f"{name} matches no finding. Remove the waiver."
    return f"{name} is not applied to any finding. Current subjects of {waiver.code}: {'; '.join(subjects)}."


def _subject_text(finding: Finding) -> str:
    if not finding.affected:
        return finding.subject
    each = "one waiver for each of " if len(finding.affected) > 1 else ""
    return f"{finding.subject} (or {each}{', '.join(finding.affected)})"


def print_nagios(report: NagiosReport, console: Console) -> None:
    """Print the plugin's output, never wrapped."""
    console.out(report.line, *report.details, sep="\n")


def print_text(report: TextReport, console: Console) -> None:
    """Print the lines, never wrapped."""
    if report.lines:
        console.out(*report.lines, sep="\n")
