"""Print the result of ``cluster.discover``: the nodes, the file, and then the status."""

from __future__ import annotations

from rich.console import Console
from rich.text import Text

from pvefleet.cli.views.console import print_message, print_next_steps
from pvefleet.cli.views.heading import print_headline
from pvefleet.cli.views.headline import headline
from pvefleet.cli.views.rows import Cell, Column, print_rows
from pvefleet.features.access.discovery.report import DiscoveryReport, DiscoveryState, Listed
from pvefleet.features.status.view import print_status

_STYLE = {Listed.NEW: "good", Listed.CHANGED: "warn", Listed.NO_MEMBER: "warn"}
_LABEL = {Listed.SAME: "unchanged", Listed.NO_MEMBER: "not a member"}
_FILE = {
    DiscoveryState.WOULD: "Proposed content for {}:",
    DiscoveryState.WRITTEN: "Wrote {}.",
    DiscoveryState.SAME: "{} is already up to date.",
}

_KEYS_ALONE = "{} is already up to date; the SSH host keys above would be trusted."


def print_discovery(report: DiscoveryReport, console: Console) -> None:
    """Print the discovery report. The file's content is shown only before it is written."""
    if report.state is not DiscoveryState.WRITTEN:
        _print_nodes(report, console)
        console.print()
    only_keys = report.state is DiscoveryState.WOULD and not report.lines
    template = _KEYS_ALONE if only_keys else _FILE[report.state]
    print_message("", "", Text(template.format(report.path)), console)
    if report.state is DiscoveryState.WOULD and report.lines:
        console.print()
        for line in report.lines:
            console.print(Text(line), soft_wrap=True)
    if report.status and (head := headline(report.status)):
        console.print()
        print_headline(head, console)
        console.print()
        print_status(report.status, console)
        if head.next:
            console.print()
            print_next_steps(head.next, console)


def _print_nodes(report: DiscoveryReport, console: Console) -> None:
    columns = [*map(Column, ("NODE", "HOSTS.TOML", "REACHED AT")), Column("HOST KEY", shrink_order=1, below=True)]
    rows: list[list[Cell]] = []
    for node in report.nodes:
        listed = (_LABEL.get(node.listed, node.listed.value), _STYLE.get(node.listed, ""))
        rows.append([node.name, listed, node.address or ("-", "unseen"), node.fingerprint or "-"])
    print_rows(columns, rows, console)
    for node in report.nodes:
        if node.note:
            print_message("", "", Text(f"{node.name}: {node.note}"), console)
