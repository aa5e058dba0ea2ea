"""Print the help pages, the completion scripts, and the reports of ``emergency`` and ``explain``."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import zip_longest

from rich.console import Console
from rich.text import Text

from pvefleet.cli.completion_scripts import CompletionReport
from pvefleet.cli.help.emergency_and_explain import EmergencyReport, ExplainReport
from pvefleet.cli.overview import OverviewReport
from pvefleet.cli.task_list import TaskHelpReport, TaskListReport
from pvefleet.cli.views.console import print_labeled
from pvefleet.cli.views.rows import Cell, Column, print_rows
from pvefleet.core.advice import Fix, fix_parts, remark
from pvefleet.core.finding import Severity
from pvefleet.core.program import PROGRAM
from pvefleet.core.statements import REASON, accept_option

_STYLE = {Severity.CRITICAL: "bad", Severity.WARNING: "warn", Severity.INFO: "hint"}
_MAX_WIDTH = 80
"""The maximum width of a help page: longer lines are hard to read."""
_PURPOSE = (
    "pvefleet operates Proxmox VE clusters over SSH with their native commands, even when the web interface and the "
    "API are down. Every change shows a plan first and is verified afterwards."
)


def print_overview(report: OverviewReport, console: Console) -> None:
    """Print the main help page."""
    console.width = min(console.width, _MAX_WIDTH)
    print_labeled("", "hint", Text(_PURPOSE), console)
    console.print(f"\nUsage: {PROGRAM} COMMAND [ARGUMENTS] [OPTIONS]")
    console.print('Write a command with a space or a dot: "node reboot" or "node.reboot".\n')
    console.print(Text("Start here:", "title"))
    _print_definitions(console, report.first_commands)
    console.print(Text("Commands by subject:", "title"))
    width = max(len(subject.name) for subject in report.subjects)
    for subject in report.subjects:
        print_labeled(f"  {subject.name:<{width}}  ", "hint", Text(subject.description), console)
        for purpose, verbs in subject.verbs:
            lead = " " * (width + 6) + (purpose and f"{purpose}: ")
            print_labeled(lead, "unseen", Text(", ".join(verbs), "hint"), console)
    console.print(Text("\nOther commands:", "title"))
    _print_definitions(console, report.other_commands)
    console.print(Text("Where to find:", "title"))
    _print_definitions(console, report.topics)
    console.print(Text("Common options:", "title"))
    _print_definitions(console, report.options)
    console.print(Text("Exit codes:", "title"))
    cells = [f"{code:>3}  {meaning}" for code, meaning in report.exit_codes]
    half = (len(cells) + 1) // 2
    for left, right in zip_longest(cells[:half], cells[half:], fillvalue=""):
        console.print(f"{left:<{_MAX_WIDTH // 2}}{right}".rstrip())
    console.print(f"\nDescribe the commands of a subject: {PROGRAM} help node")
    console.print(f"Show the options of a command:      {PROGRAM} help node reboot")


def print_emergency(report: EmergencyReport, console: Console) -> None:
    """Print the commands for an emergency, and where to find all others."""
    console.print(Text("Commands for an emergency:\n", "title"))
    width = max(len(entry.command) for entry in report.commands)
    fits = all(width + len(entry.purpose) + 4 <= console.width for entry in report.commands)
    for entry in report.commands:
        if fits:
            console.print(Text.assemble("  ", (f"{entry.command:<{width}}", "hint"), f"  {entry.purpose}"))
        else:
            console.print(Text(f"  {entry.command}", "hint"), soft_wrap=True)
            print_labeled("      ", "hint", Text(entry.purpose), console)
    console.print("\nEvery change shows its plan and asks for confirmation first.")
    console.print(f"List all commands: {PROGRAM} help")


def print_task_list(report: TaskListReport, console: Console) -> None:
    """Print the tasks, and below them the groups that have their own list."""
    _print_definitions(console, report.tasks, report.groups)
    if report.groups:
        console.print(f"List the commands of a group:  {PROGRAM} help {report.groups[0][0]}")
    console.print(f"Show the options of a command: {PROGRAM} help {report.tasks[0][0]}")


def print_task_help(report: TaskHelpReport, console: Console) -> None:
    """Print the usage line, description and options of a task."""
    console.print(f"Usage: {PROGRAM} {report.usage} [OPTIONS]\n")
    for line in report.text:
        console.print(f"  {line}".rstrip(), soft_wrap=True)
    if report.options:
        console.print(Text("\nOptions:", "title"))
        _print_definitions(console, report.options)


def _print_definitions(console: Console, *tables: Sequence[tuple[str, str]]) -> None:
    """Print tables of names and descriptions with shared column widths, and an empty line after each table."""
    width = max(len(name) for rows in tables for name, _ in rows)
    console.width = min(console.width, _MAX_WIDTH)
    for rows in filter(None, tables):
        for name, text in rows:
            print_labeled(f"  {name:<{width}}  ", "hint", Text(text), console)
        console.print()


def print_completion(report: CompletionReport, console: Console) -> None:
    """Print the completion script without wrapping its lines."""
    for line in report.script:
        console.print(Text(line), soft_wrap=True)


def _closing_remark(advice: Fix) -> Fix:
    """Return the line that follows a fix whose last step accepts the risk, so that the step is not the last line."""
    if advice and advice[-1].accepted_codes:
        return (remark(f"Accept the risk only if you understand it, and replace {REASON} with your own words"),)
    return ()


def print_explained(report: ExplainReport, console: Console) -> None:
    """Print a single finding code in full, or several codes with one line each."""
    if len(report.kinds) > 1:
        rows: list[list[Cell]] = [[(kind.code, _STYLE[kind.severity]), kind.name] for kind in report.kinds]
        print_rows([Column("CODE"), Column("FINDING")], rows, console)
        return
    for kind in report.kinds:
        accept = accept_option(f"{kind.code}:SUBJECT")
        accepted = f"can be accepted with {accept}" if kind.acceptable else "cannot be accepted"
        console.print(Text.assemble((kind.code, _STYLE[kind.severity]), f"  {kind.name}"))
        console.print(Text(f"{kind.severity.value}, {accepted}\n", "unseen"))
        print_labeled("", "hint", Text(kind.meaning), console)
        console.print()
        for number, (text, is_command) in enumerate(fix_parts((*kind.advice, *_closing_remark(kind.advice)))):
            lead = "     " if number else "fix: "
            if is_command:
                console.print(Text(f"{lead}{'  ' if number else ''}{text}", "hint"), soft_wrap=True)
            else:
                print_labeled(lead, "hint", Text(text), console)
