"""Print the plan or result of ``node.prepare``."""

from __future__ import annotations

from rich.console import Console
from rich.table import Table
from rich.text import Text

from pvefleet.features.access.prepare.report import PrepareReport, PrepareState

_STYLE = {
    PrepareState.PREPARED: "good",
    PrepareState.ALREADY: "good",
    PrepareState.WOULD: "hint",
    PrepareState.NOT_TRIED: "unseen",
    PrepareState.REFUSED: "warn",
}
_LABEL = {
    PrepareState.ALREADY: "already prepared",
    PrepareState.WOULD: "prepare",
    PrepareState.NEEDS_HANDS: "check manually",
    PrepareState.NOT_TRIED: "skipped",
}


def print_prepare(report: PrepareReport, console: Console) -> None:
    """Print the cluster, the key, and one line per node."""
    console.print(Text.assemble(("Cluster  ", "title"), report.cluster))
    console.print(Text.assemble(("Key      ", "title"), report.key))
    table = Table(box=None, pad_edge=False, header_style="title", padding=(0, 2, 0, 0))
    table.add_column("NODE", no_wrap=True)
    table.add_column("PLAN" if report.planned else "RESULT", no_wrap=True)
    table.add_column("")
    for row in report.nodes:
        state = Text(_LABEL.get(row.state, row.state.value), _STYLE.get(row.state, "bad"))
        table.add_row(Text(row.node), state, Text(row.note))
    console.print(table)
