"""Print the plan or result of ``node.install``, ``node.uninstall``, ``node.record`` and ``node.test-alert``."""

from __future__ import annotations

from rich.console import Console
from rich.text import Text

from pvefleet.cli.views.console import print_labeled, print_next_steps
from pvefleet.cli.views.rows import Cell, Column, print_rows
from pvefleet.core.advice import run_next
from pvefleet.core.errors import ExitCode
from pvefleet.features.agent.report import AgentReport, AgentState, AlertTestReport, AlertTestState

_STYLE = {AgentState.WOULD: "hint", AgentState.REFUSED: "warn", AgentState.FAILED: "bad"}
_LABELS = {AgentState.WOULD: "planned", AgentState.ALREADY: "skipped"}
_VERDICTS = {ExitCode.OK: ("done", "good"), ExitCode.REFUSED: ("refused", "bad")}
_TEST_STYLE = {AlertTestState.DELIVERED: "good", AlertTestState.FAILED: "bad"}
_TEST_VERDICTS = {ExitCode.OK: ("delivered", "good"), ExitCode.CRITICAL: ("not delivered", "bad")}


def print_agent(report: AgentReport, console: Console) -> None:
    """Print the overall result, one line per node, and the next command."""
    planned = any(row.state is AgentState.WOULD for row in report.nodes)
    verdict = ("plan", "hint") if planned else _VERDICTS.get(report.exit_code, ("partly done", "bad"))
    console.print(Text.assemble(verdict, f": {report.summary} ({report.cluster or 'no cluster'})"))
    width = max(len(row.node) for row in report.nodes)
    for row in report.nodes:
        label = _LABELS.get(row.state, row.state.value)
        print_labeled(f"  {row.node:<{width}}  {label:<7}  ", _STYLE.get(row.state, "good"), Text(row.note), console)
    if report.next_command:
        print_next_steps(run_next(report.next_command), console)


def print_alert_test(report: AlertTestReport, console: Console) -> None:
    """Print the overall result and one line per node and channel."""
    verdict = _TEST_VERDICTS.get(report.exit_code, ("partly delivered", "warn"))
    console.print(Text.assemble(verdict, f": test alert ({report.cluster or 'no cluster'})"))
    columns = [Column("NODE"), Column("CHANNEL"), Column("RESULT"), Column("DETAIL")]
    rows: list[list[Cell]] = [
        [row.node, row.channel or "-", (row.state.value, _TEST_STYLE.get(row.state, "warn")), row.note]
        for row in report.results
    ]
    shown = len(columns) if any(row.note for row in report.results) else -1
    print_rows(columns[:shown], [row[:shown] for row in rows], console)
