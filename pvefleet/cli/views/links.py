"""Print the state of the corosync links between all nodes, as a matrix or as a list."""

from __future__ import annotations

from collections.abc import Sequence

from rich.console import Console
from rich.text import Text

from pvefleet.cli.views.console import max_table_width, print_table, table
from pvefleet.cli.views.rows import Cell, Column, print_rows
from pvefleet.core.formatting import count
from pvefleet.core.report import LinkRow, LinkState

_STYLE = {LinkState.CONNECTED: "good", LinkState.DOWN: "bad", LinkState.UNKNOWN: "unseen"}


def print_link_matrix(links: Sequence[LinkRow], names: Sequence[str], console: Console) -> None:
    """Print a row per node and a column per peer, in the order of *names*. A cell has one symbol per link.

    Where the matrix is wider than the terminal, only the links that are not connected are listed.
    """
    numbers = sorted({row.link for row in links})
    cells = {(row.source, row.target, row.link): row.state for row in links}
    ends = [name for name in names if any(name in (row.source, row.target) for row in links)]
    cell = max(2 * len(numbers) - 1, max(len(name) for name in ends)) + 2
    if 5 + cell * (len(ends) + 1) > max_table_width(console):
        _print_faults(links, console)
        return
    matrix = table("LINKS", *ends)
    for source in ends:
        row = (Text("-", "unseen") if source == target else _cell(cells, source, target, numbers) for target in ends)
        matrix.add_row(Text(source), *row)
    print_table(matrix, console)
    signs = " ".join(str(number) for number in numbers)
    console.print(Text(f"from row to column: {signs} = link connected, x = down, ? = unknown", "unseen"))


def _cell(cells: dict[tuple[str, str, int], LinkState], source: str, target: str, numbers: Sequence[int]) -> Text:
    text = Text()
    for number in numbers:
        state = cells.get((source, target, number))
        signs = {None: " ", LinkState.CONNECTED: str(number), LinkState.DOWN: "x", LinkState.UNKNOWN: "?"}
        text.append(signs[state], _STYLE[state] if state else "unseen")
        text.append(" ")
    text.rstrip()
    return text


def _print_faults(links: Sequence[LinkRow], console: Console) -> None:
    faults = [row for row in links if row.state is not LinkState.CONNECTED]
    up = len(links) - len(faults)
    console.print(Text.assemble(("LINKS  ", "title"), f"{up} of {count(len(links), 'link direction')} connected"))
    for row in faults:
        console.print(
            Text.assemble(f"  link {row.link} {row.source} -> {row.target} ", (row.state.value, _STYLE[row.state]))
        )


def print_link_list(links: Sequence[LinkRow], console: Console) -> None:
    """Print every link in both directions with state, addresses and MTU."""
    columns = [Column("LINK"), Column("FROM"), Column("TO"), Column("STATE")]
    columns += [
        Column("ADDRESSES", shrink_order=1, hide_if_cut=True),
        Column("MTU", right=True, shrink_order=2, hide_if_cut=True),
    ]
    rows: list[list[Cell]] = [
        [
            str(row.link),
            row.source,
            row.target,
            (row.state.value, _STYLE[row.state]),
            f"{row.source_address} -> {row.target_address}",
            ("?", "unseen") if row.mtu is None else str(row.mtu),
        ]
        for row in links
    ]
    print_rows(columns, rows, console)
