"""Text of ``emergency`` and ``explain``."""

from __future__ import annotations

from collections.abc import Sequence

from rich.console import Console
from rich.text import Text

from pvefleet.app.completion_scripts import CompletionReport
from pvefleet.app.task_list import TaskHelpReport, TaskListReport
from pvefleet.core.finding import Severity
from pvefleet.core.program import PROGRAM
from pvefleet.status.help import EmergencyReport, ExplainReport
from pvefleet.views.console import print_led
from pvefleet.views.rows import Cell, Column, print_rows

_STYLE = {Severity.CRITICAL: "bad", Severity.WARNING: "warn", Severity.INFO: "hint"}


def print_emergency(report: EmergencyReport, console: Console) -> None:
    """Print the commands, and where to find all others."""
    console.print(Text("When something is wrong:\n", "title"))
    width = max(len(one.command) for one in report.commands)
    for one in report.commands:
        console.print(Text.assemble("  ", (f"{one.command:<{width}}", "hint"), f"  {one.purpose}"))
    console.print()
    console.print("fab --list shows all commands, fab --list snapshot those for snapshots,")
    console.print("fab TASK --help one with its options. Every change asks first.")


def print_task_list(report: TaskListReport, console: Console) -> None:
    """Print the tasks, and below them what has a list of its own."""
    _print_named(console, report.tasks, report.groups)
    if report.groups:
        console.print(f"{report.program} --list {report.groups[0][0]} shows one of these groups.")
    console.print(f"{report.program} {report.tasks[0][0]} --help shows a task with its options.")


def print_task_help(report: TaskHelpReport, console: Console) -> None:
    """Print what to type, the task's text and its options."""
    console.print(f"Usage: {PROGRAM} {report.usage} [OPTIONS]\n")
    for line in report.text:
        console.print(f"  {line}")
    console.print()
    _print_named(console, report.options)


_WIDEST = 80
"""Columns of a help: longer lines are hard to read."""


def _print_named(console: Console, *tables: Sequence[tuple[str, str]]) -> None:
    """Print names with their texts, all of them in the same columns, and an empty line after each table."""
    width = max(len(name) for rows in tables for name, _ in rows)
    console.width = min(console.width, _WIDEST)
    for rows in filter(None, tables):
        for name, text in rows:
            print_led(f"  {name:<{width}}  ", "hint", Text(text), console)
        console.print()


def print_completion(report: CompletionReport, console: Console) -> None:
    """Print what a shell reads, as it is."""
    for line in report.script:
        console.print(Text(line), soft_wrap=True)


def print_explained(report: ExplainReport, console: Console) -> None:
    """Print one kind of finding whole, several in a line each."""
    if len(report.kinds) > 1:
        rows: list[list[Cell]] = [[(kind.code, _STYLE[kind.severity]), kind.name] for kind in report.kinds]
        print_rows([Column("CODE"), Column("FINDING")], rows, console)
        return
    for kind in report.kinds:
        accepted = f"may be accepted: --accept {kind.code}:SUBJECT='why'" if kind.acceptable else "cannot be accepted"
        console.print(Text.assemble((kind.code, _STYLE[kind.severity]), f"  {kind.name}"))
        console.print(Text(f"{kind.severity.value}, {accepted}", "unseen"))
        console.print(f"\n{kind.meaning}\n", markup=False)
        console.print(Text.assemble(("fix: ", "hint"), kind.fix))
