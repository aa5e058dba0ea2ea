"""Print the plan or result of ``node.install``, ``node.uninstall`` and ``node.record``."""

from __future__ import annotations

from rich.console import Console
from rich.text import Text

from pvefleet.agent.report import AgentReport, AgentState
from pvefleet.core.errors import ExitCode
from pvefleet.views.console import print_labeled

_STYLE = {AgentState.WOULD: "hint", AgentState.REFUSED: "warn", AgentState.FAILED: "bad"}
_LABELS = {AgentState.WOULD: "planned", AgentState.ALREADY: "skipped"}
_VERDICTS = {ExitCode.OK: ("done", "good"), ExitCode.REFUSED: ("refused", "bad")}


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
        console.print(Text.assemble(("next: ", "hint"), report.next_command), soft_wrap=True)
