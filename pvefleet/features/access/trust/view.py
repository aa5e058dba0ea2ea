"""Print the result of ``cluster.trust``."""

from __future__ import annotations

from rich.console import Console
from rich.text import Text

from pvefleet.cli.views.console import print_message
from pvefleet.cli.views.rows import Cell, Column, print_rows
from pvefleet.features.access.trust.report import TrustReport, TrustState

_STYLE = {TrustState.KNOWN: "good", TrustState.ADDED: "good", TrustState.DECLINED: "warn"}


def print_trust(report: TrustReport, console: Console) -> None:
    """Print one line per node with the result and the key's fingerprint."""
    rows: list[list[Cell]] = []
    for row in report.nodes:
        key = f"{row.key_type} {row.fingerprint}" if row.fingerprint else "-"
        rows.append([row.node, (row.state.value, _STYLE.get(row.state, "bad")), key])
    print_rows([Column("NODE"), Column("KEY"), Column("FINGERPRINT", shrink_order=1, below=True)], rows, console)
    for row in report.nodes:
        if row.note:
            print_message("", "", Text(f"{row.node}: {row.note}"), console)
    console.print(Text(f"trusted host keys are stored in {report.known_hosts}", "unseen"))
