"""The common start and end of cluster reports: the headline, the nodes that were read, and the findings."""

from __future__ import annotations

from collections.abc import Sequence

from rich.console import Console
from rich.table import Table
from rich.text import Text

from pvefleet.cli.views.findings import print_findings
from pvefleet.cli.views.headline import Headline, Health, shortened_text
from pvefleet.core.formatting import count
from pvefleet.core.report import ClusterReport, QdeviceRow, QuorumRow

_HEALTH = {Health.CRITICAL: "bad", Health.WARNING: "warn", Health.OK: "good", Health.UNKNOWN: "warn"}


def print_headline(head: Headline, console: Console) -> None:
    """Print the overall status on one line, however narrow the terminal is."""
    prefix = f"  {head.cluster}: "
    width = console.width - len(head.health) - len(prefix) - len(head.more)
    text = shortened_text(head, width) + head.more
    console.print(Text.assemble((head.health, _HEALTH[head.health]), prefix, text), no_wrap=True)


def quorum_lines(quorum: QuorumRow) -> list[Line]:
    """Return the summary line about quorum, or no line if the nodes are not in a cluster."""
    return [] if quorum.standalone else [("Quorum", quorum_text(quorum))]


def quorum_text(quorum: QuorumRow) -> Text:
    """Return a short description of the quorum state and the votes."""
    if quorum.quorate is None:
        return Text("unknown: no node reported its quorum state", "bad")
    votes = f" ({quorum.total} of {count(quorum.expected or 0, 'vote')}, {quorum.needed} needed)"
    word = Text("yes", "good") if quorum.quorate else Text("NO", "bad")
    return Text.assemble(word, votes)


def qdevice_text(qdevice: QdeviceRow) -> Text:
    """Return the QDevice's connection state, server and votes."""
    cast = "?" if qdevice.votes_cast is None else str(qdevice.votes_cast)
    votes = f"{cast} of {count(qdevice.votes, 'vote')}" if qdevice.votes is not None else f"{cast} votes"
    where = ", ".join(part for part in (qdevice.host, qdevice.algorithm) if part)
    text = Text.assemble(qdevice_state(qdevice), f" ({where}; {votes} cast)")
    for other in qdevice.others:
        if other.is_known:
            text.append(f", {other.node}: {other.state}", "bad")
        elif qdevice.connected or _is_any_disconnected(qdevice):
            text.append(f", {other.node}: unknown", "unseen")
    return text


def qdevice_state(qdevice: QdeviceRow) -> Text:
    """Return a short label for whether the nodes are connected to the QDevice."""
    if not _is_any_disconnected(qdevice):
        if qdevice.connected and qdevice.others:
            return Text("partly unknown", "warn")
        return Text("connected", "good") if qdevice.connected else Text("unknown", "unseen")
    return Text("partly connected", "warn") if qdevice.connected else Text("not connected", "bad")


def _is_any_disconnected(qdevice: QdeviceRow) -> bool:
    return any(other.is_known for other in qdevice.others)


Line = tuple[str, Text]
"""A label and its value."""


def print_heading(
    report: ClusterReport, lines: Sequence[Line], console: Console, *, read: str = "", view: str = ""
) -> None:
    """Print the report's own lines, followed by how many nodes were read and when. The headline names the cluster.

    Args:
        read: text to append to the "Read" line.
        view: text to append to the "View" line, which is printed if a node has checked only itself.
    """
    if report.is_config_only:
        print_lines([*lines, ("Source", Text(read_text(report)))], console)
        return
    all_lines = [
        *lines,
        ("Read", Text(f"{report.nodes_read} of {count(report.nodes_total, 'node')}, {report.taken_at}{read}")),
    ]
    if report.here:
        all_lines.append(("View", Text(f"from {report.here} only{view}", "warn")))
    print_lines(all_lines, console)


def print_lines(lines: Sequence[Line], console: Console) -> None:
    """Print labels and their values in two columns."""
    grid = Table.grid(padding=(0, 2))
    grid.add_column(no_wrap=True, style="title")
    grid.add_column()
    for name, text in lines:
        grid.add_row(name, text)
    console.print(grid)


def read_text(report: ClusterReport) -> str:
    """Return how many nodes were read and when, for use within a longer line."""
    if report.is_config_only:
        return f"configuration as of {report.taken_at}"
    return f"{report.nodes_read} of {count(report.nodes_total, 'node')} read, {report.taken_at}"


def print_report_findings(report: ClusterReport, console: Console) -> None:
    """Print the findings, or that no problems were found on the nodes that were checked."""
    no_findings_text = "No problems found."
    if report.is_config_only:
        no_findings_text = "No problems found in the configuration."
    elif report.here:
        no_findings_text = f"No problems found from {report.here}; the other nodes were not checked."
    print_findings(report.findings, console, if_none=no_findings_text)
