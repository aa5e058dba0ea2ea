"""Print the package changes of a plan or a run."""

from __future__ import annotations

from collections.abc import Sequence

from rich.console import Console
from rich.text import Text

from pvefleet.cluster.package_report import NodePackages
from pvefleet.core.formatting import count, span
from pvefleet.views.console import print_labeled
from pvefleet.views.rows import Column, print_rows


def print_packages(nodes: Sequence[NodePackages], console: Console, *, pending: bool) -> None:
    """Print one row for each distinct change, and then a summary for each node."""
    changes: dict[tuple[str, str, str], list[str]] = {}
    for node in nodes:
        for change in node.changes or ():
            changes.setdefault((change.name, change.old or "-", change.new or "removed"), []).append(node.node)
    if changes:
        columns = [Column("PACKAGE"), Column("FROM", shrink_order=2), Column("TO"), Column("NODES", shrink_order=1)]
        rows = [
            [*change, "all" if len(names) == len(nodes) > 1 else ",".join(names)]
            for change, names in sorted(changes.items())
        ]
        print_rows(columns, rows, console)
    for node in nodes:
        print_labeled(f"{node.node}: ", "title", Text("; ".join(_summary(node, pending=pending))), console)


def _summary(node: NodePackages, *, pending: bool) -> list[str]:
    if node.changes is None:
        parts = ["package changes unknown"]
    else:
        parts = [f"{count(len(node.changes), 'package')} {'pending' if pending else 'changed'}"]
    if pending:
        age = node.lists_age
        parts.append("age of the package lists unknown" if age is None else f"package lists are {span(age)} old")
    elif node.pending:
        parts.append(f"{node.pending} still pending")
    if node.held_back != ():
        parts.append(f"held back: {', '.join(node.held_back or ('unknown',))}")
    if node.needs_reboot:
        parts.append(f"{'will need' if pending else 'needs'} a reboot for kernel {node.kernel}")
    else:
        parts.append("unknown whether a reboot is needed" if node.needs_reboot is None else "no pending kernel")
    return parts
