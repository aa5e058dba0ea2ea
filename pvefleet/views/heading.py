"""What the texts about a cluster begin and end with: whose it is and who was read; what is wrong."""

from __future__ import annotations

from collections.abc import Sequence

from rich.console import Console
from rich.table import Table
from rich.text import Text

from pvefleet.cluster.report import ClusterReport, QdeviceRow, QuorumRow
from pvefleet.views.console import print_advice
from pvefleet.views.findings import print_findings
from pvefleet.views.headline import Headline, Health, clause
from pvefleet.views.words import count

_HEALTH = {Health.CRITICAL: "bad", Health.WARNING: "warn", Health.OK: "good", Health.UNKNOWN: "warn"}


def print_headline(head: Headline, console: Console) -> None:
    """Print how things stand, on one line however narrow the terminal is."""
    whose = f"  {head.cluster}: "
    room = console.width - len(head.health) - len(whose) - len(head.more)
    text = clause(head, room) + head.more
    console.print(Text.assemble((head.health, _HEALTH[head.health]), whose, text), no_wrap=True)


def print_next(head: Headline, console: Console) -> None:
    """Print what to do next, never cut: it is there to be pasted."""
    print_advice("next: ", head.next, console)


def quorum_text(quorum: QuorumRow) -> Text:
    """Return quorum with its votes in a few words."""
    if quorum.quorate is None:
        return Text("unknown: no node reported its quorum state", "bad")
    votes = f" ({quorum.total} of {count(quorum.expected or 0, 'vote')}, {quorum.needed} needed)"
    word = Text("yes", "good") if quorum.quorate else Text("NO", "bad")
    return Text.assemble(word, votes)


def qdevice_text(qdevice: QdeviceRow) -> Text:
    """Return the QDevice with its server, who is connected, and its votes."""
    cast = "?" if qdevice.votes_cast is None else str(qdevice.votes_cast)
    votes = f"{cast} of {count(qdevice.votes, 'vote')}" if qdevice.votes is not None else f"{cast} votes"
    where = ", ".join(part for part in (qdevice.host, qdevice.algorithm) if part)
    text = Text.assemble(qdevice_state(qdevice), f" ({where}; {votes} cast)")
    for one in qdevice.others:
        text.append(f", {one.node}: {one.state}", "bad")
    return text


def qdevice_state(qdevice: QdeviceRow) -> Text:
    """Return in a word or two how many nodes are connected."""
    if not qdevice.others:
        return Text("connected", "good") if qdevice.connected else Text("unknown", "unseen")
    return Text("partly connected", "warn") if qdevice.connected else Text("not connected", "bad")


Line = tuple[str, Text]
"""A title and what stands behind it."""


def print_heading(
    report: ClusterReport, lines: Sequence[Line], console: Console, *, read: str = "", view: str = ""
) -> None:
    """Print the report's own lines, and last who was read, and when. Whose it is stands above them.

    Args:
        read: what else is to be said of the reading.
        view: what else is to be said where one node looked at itself alone.
    """
    whole = [
        *lines,
        ("Read", Text(f"{report.nodes_read} of {count(report.nodes_total, 'node')}, {report.taken_at}{read}")),
    ]
    if report.here:
        whole.append(("View", Text(f"from {report.here} only{view}", "warn")))
    print_lines(whole, console)


def print_lines(lines: Sequence[Line], console: Console) -> None:
    """Print the titles in a column, and what stands behind them in another."""
    grid = Table.grid(padding=(0, 2))
    grid.add_column(no_wrap=True, style="title")
    grid.add_column()
    for name, text in lines:
        grid.add_row(name, text)
    console.print(grid)


def read_text(report: ClusterReport) -> str:
    """Return who was read, and when, for a line that says more."""
    return f"{report.nodes_read} of {count(report.nodes_total, 'node')} read, {report.taken_at}"


def print_wrong(report: ClusterReport, console: Console) -> None:
    """Print the findings; without any, that nothing is wrong as far as was seen."""
    well = "No problems found."
    if report.here:
        well = f"No problems found from {report.here}; the other nodes were not checked."
    print_findings(report.findings, console, well=well)
