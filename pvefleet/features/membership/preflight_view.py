"""Print the ``cluster.preflight`` report: nodes, connectivity matrix and findings."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence

from rich.console import Console
from rich.table import Table
from rich.text import Text

from pvefleet.cli.views.console import max_table_width, print_table
from pvefleet.cli.views.findings import print_findings
from pvefleet.cli.views.heading import print_heading
from pvefleet.cli.views.rows import Cell, Column, print_rows
from pvefleet.core.formatting import count
from pvefleet.features.membership.preflight_records import SLOW_LINK_MS, Pair, Path, PreflightReport, PreflightRow
from pvefleet.model.nodes.standing import Standing

_STATUS_CELLS = {
    Standing.MEMBER: ("member", "good"),
    Standing.AWAY: ("offline", "bad"),
    Standing.HALF_JOINED: ("join incomplete", "bad"),
    Standing.ALONE: ("standalone", ""),
    Standing.REMOVED: ("removed", "bad"),
    Standing.FOREIGN: ("other cluster", "bad"),
    Standing.UNREAD: ("unknown", "unseen"),
}
_UNKNOWN_CELL = ("?", "unseen")
_UNKNOWN = Text(*_UNKNOWN_CELL)
_SAME_NODE = Text("-", "unseen")
_GAP = 2


def print_preflight(report: PreflightReport, console: Console) -> None:
    """Print the founding and joining nodes, a row per node, the connectivity matrix, and the findings."""
    pending = [row.name for row in report.nodes if row.comes]
    joining = ", ".join(name for name in pending if name != report.founder) or "none"
    lines = [("Create on", Text(report.founder))] if report.founder else []
    print_heading(report, [*lines, ("Joining", Text(joining))], console)
    console.print()
    _print_nodes(report.nodes, console)
    if report.pairs:
        console.print()
        _print_pairs(report, console)
    if report.suite:
        console.print()
        outcomes = Counter(test.outcome.value for test in report.suite)
        summary = ", ".join(f"{number} {outcome}" for outcome, number in outcomes.items())
        console.print(Text.assemble(("TESTINFRA  ", "title"), summary))
    console.print()
    print_findings(report.findings, console, if_none="All pre-checks passed.")


def _print_nodes(rows: Sequence[PreflightRow], console: Console) -> None:
    columns = (
        Column("NODE"),
        Column("STATUS"),
        Column("VERSION"),
        Column("CLOCK", right=True, shrink_order=1, hide_if_cut=True),
        Column("GUESTS", right=True),
        Column("ADDRESSES", shrink_order=2, hide_if_cut=True),
    )
    print_rows(columns, [_cells(row) for row in rows], console)


def _cells(row: PreflightRow) -> tuple[Cell, ...]:
    clock = row.clock_offset_seconds
    guests = "-" if row.standing is Standing.MEMBER else None if row.guests is None else str(row.guests)
    return (
        row.name,
        _STATUS_CELLS[row.standing],
        row.version or _UNKNOWN_CELL,
        _UNKNOWN_CELL if clock is None else f"{clock:+.1f} s",
        guests or _UNKNOWN_CELL,
        " ".join(link.address for link in row.addresses) or _UNKNOWN_CELL,
    )


def _print_pairs(report: PreflightReport, console: Console) -> None:
    """Print a row for each node and a column for each peer, in as much detail as the terminal width allows."""
    pairs = {(pair.source, pair.target): pair for pair in report.pairs}
    names = [row.name for row in report.nodes if any(row.name in ends for ends in pairs)]
    numbers = {name: str(number) for number, name in enumerate(names, 1)}
    first = max(map(len, names)) + _GAP
    cells = {ends: _latency_cell(pair) for ends, pair in pairs.items()}
    width = max(*(cell.cell_len for cell in cells.values()), *map(len, names)) + _GAP
    if first + len(names) * width <= max_table_width(console) + _GAP:
        _print_table(names, {name: name for name in names}, cells, console)
        console.print(Text("round-trip time per link in ms; x: corosync traffic blocked; *: see findings", "unseen"))
        return
    narrow = len(numbers[names[-1]]) + 1
    if first + len(numbers[names[-1]]) + 1 + len(names) * narrow <= max_table_width(console) + 1:
        signs = {ends: _symbol_cell(pair) for ends, pair in pairs.items()}
        _print_table(names, numbers, signs, console, gap=1)
        console.print(Text("+: OK; x: corosync traffic blocked; *: see findings; ?: unknown", "unseen"))
        return
    healthy = sum(_symbol_cell(pair).plain == "+" for pair in report.pairs)
    console.print(
        Text.assemble(("CONNECTIVITY  ", "title"), f"{healthy} of {count(len(pairs), 'node-to-node path')} OK")
    )


def _print_table(
    names: Sequence[str],
    heads: dict[str, str],
    cells: dict[tuple[str, str], Text],
    console: Console,
    gap: int = _GAP,
) -> None:
    table = Table(box=None, pad_edge=False, header_style="title", padding=(0, gap, 0, 0))
    table.add_column("FROM/TO", no_wrap=True)
    for name in names:
        table.add_column(heads[name], no_wrap=True)
    for source in names:
        label = source if heads[source] == source else f"{source} {heads[source]}"
        row = [_SAME_NODE if source == target else cells.get((source, target), _UNKNOWN) for target in names]
        table.add_row(Text(label), *row)
    print_table(table, console)


def _latency_cell(pair: Pair) -> Text:
    """Return a pair's round-trip time on each link, followed by an asterisk if a finding has more details."""
    text = Text(" ").join([_latency_text(path) for path in pair.paths])
    if _has_other_problem(pair):
        text.append("*", "warn")
    return text


def _latency_text(path: Path) -> Text:
    if path.heard is False:
        return Text("x", "bad")
    if path.latency_ms is None:
        return _UNKNOWN
    return Text(f"{path.latency_ms:.1f}" if path.latency_ms < 100 else f"{path.latency_ms:.0f}", "good")


def _symbol_cell(pair: Pair) -> Text:
    if any(path.heard is False for path in pair.paths):
        return Text("x", "bad")
    if _has_other_problem(pair):
        return Text("*", "warn")
    unknown = pair.ssh is None or any(path.heard is None or path.latency_ms is None for path in pair.paths)
    return _UNKNOWN if unknown else Text("+", "good")


def _has_other_problem(pair: Pair) -> bool:
    """Return whether *pair* has a problem that its cell does not otherwise show."""
    slow = any(path.latency_ms is not None and path.latency_ms >= SLOW_LINK_MS for path in pair.paths)
    lossy = any(path.latency_ms is not None and (path.lost or path.whole is False) for path in pair.paths)
    return slow or lossy or pair.ssh is False or pair.api is False
