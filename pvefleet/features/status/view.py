"""Tables of ``cluster.status``, ``cluster.nodes`` and ``cluster.links``."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any

from rich.console import Console
from rich.text import Text

from pvefleet.cli.views.console import print_advice, shows_all_columns
from pvefleet.cli.views.heading import (
    Line,
    print_heading,
    print_report_findings,
    qdevice_state,
    qdevice_text,
    quorum_lines,
)
from pvefleet.cli.views.links import print_link_list, print_link_matrix
from pvefleet.cli.views.rows import Cell, Column, print_rows
from pvefleet.core.advice import suggest
from pvefleet.core.errors import ExitCode
from pvefleet.core.formatting import compact_size, span
from pvefleet.core.report import LinkState, QdeviceRow
from pvefleet.core.task_call import TaskCall
from pvefleet.features.diagnosis.host_health.disk_space import FULL_SHARE
from pvefleet.features.ha.view import ha_summary_text
from pvefleet.features.replication.view import summary_line
from pvefleet.features.status.report import LinksReport, NodeRow, NodesReport, NodeState, StatusReport, UsageRow

ONLY_IN_CHECK = (
    "Only in cluster.check: SMART, kernel, network, firewall, Ceph, backups, snapshots, guest configs, "
    "stalled tasks, failover, replica coverage, RAID, SAN, storages, topology, host settings, TLS, alerts, "
    "power loss, lost data."
)
"""Every subject that takes longer to read."""
_STATE_STYLE = {
    NodeState.ONLINE: "good",
    NodeState.APART: "bad",
    NodeState.NO_COROSYNC: "bad",
    NodeState.OFFLINE: "bad",
    NodeState.UNREACHED: "warn",
    NodeState.NOT_CLUSTERED: "warn",
    NodeState.NOT_SEEN: "unseen",
}
_STATE_LABEL = {
    NodeState.APART: "partitioned",
    NodeState.NO_COROSYNC: "no corosync",
    NodeState.NOT_CLUSTERED: "standalone",
    NodeState.UNREACHED: "unreachable",
    NodeState.NOT_SEEN: "unknown",
}
_WITHOUT_LINKS = (NodeState.OFFLINE, NodeState.NO_COROSYNC)
_UNKNOWN: Cell = ("?", "unseen")
_NOTHING: Cell = ("-", "unseen")
_MEMBER_COLUMNS = frozenset({"QUORUM", "ADDRESSES", "VOTES", "ID", "CONFIG"})
_CONFIGURED_COLUMNS = frozenset({"NODE", "VMS", "CTS", "ADDRESSES", "VOTES", "ID"})
USAGE_COLUMNS = (
    Column("NODE"),
    Column("CPU"),
    Column("MEMORY"),
    Column("ROOT DISK", shrink_order=1, hide_if_cut=True),
    Column("FULLEST STORAGE"),
)
_STORAGE_COLUMNS = (Column("NODE"), Column("STORAGE"), Column("USED"))


def print_status(report: StatusReport, console: Console) -> None:
    """Print the cluster summary, the nodes, the links and the findings."""
    print_heading(report, status_lines(report), console)
    console.print()
    if report.is_config_only:
        _print_configured_nodes(report, console)
        return
    _print_node_table(report, console, detailed=shows_all_columns(console), qdevice=report.qdevice)
    usage = [usage_cells(row) for row in report.usage]
    is_full = any(cell[1:] == ("warn",) for row in usage for cell in row)
    if usage and (shows_all_columns(console) or is_full or report.exit_code is ExitCode.OK):
        console.print()
        print_rows(USAGE_COLUMNS, usage, console)
        if shows_all_columns(console) and (storages := storage_cells(report.usage)):
            console.print()
            print_rows(_STORAGE_COLUMNS, storages, console)
    if report.links and (shows_all_columns(console) or not _links_are_healthy(report)):
        console.print()
        print_link_matrix(report.links, [node.name for node in report.nodes], console)
    console.print()
    print_report_findings(report, console)
    if report.nodes_read and shows_all_columns(console):
        console.print(Text(ONLY_IN_CHECK, "unseen"))
    if report.exit_code is ExitCode.OK:
        print_advice(
            "Backups and failover were not checked. Daily check: ",
            suggest(TaskCall("cluster.check")),
            console,
        )


def print_nodes(report: NodesReport, console: Console) -> None:
    """Print the detailed node table and the findings."""
    if report.is_config_only:
        _print_configured_nodes(report, console)
        return
    _print_node_table(report, console, detailed=True)
    console.print()
    print_report_findings(report, console)


def _print_configured_nodes(report: StatusReport | NodesReport, console: Console) -> None:
    """Print the columns that a saved configuration can fill, and the findings."""
    columns, rows = node_table(report.nodes, detailed=True, qdevice=None)
    kept = [index for index, column in enumerate(columns) if column.name in _CONFIGURED_COLUMNS]
    print_rows([columns[index] for index in kept], [[row[index] for index in kept] for row in rows], console)
    console.print()
    print_report_findings(report, console)


def print_links(report: LinksReport, console: Console) -> None:
    """Print the link matrix, then every link with its addresses and MTU."""
    if report.links:
        if not report.is_config_only:
            print_link_matrix(report.links, report.node_names, console)
            console.print()
        print_link_list(report.links, console)
        console.print()
    print_report_findings(report, console)


def status_lines(report: StatusReport) -> list[Line]:
    """Return the summary lines above the node table: quorum, QDevice, links, HA, replication and overrides."""
    quorum = report.quorum
    lines = [] if report.is_config_only else quorum_lines(quorum)
    if quorum.expected != quorum.highest_expected:
        lines.append(("Expected votes", Text(f"{quorum.expected}, highest expected {quorum.highest_expected}")))
    if report.qdevice is not None:
        lines.append(("QDevice", qdevice_text(report.qdevice)))
    if report.config_version is None and not quorum.standalone and not report.is_config_only:
        is_read = any(node.config_version is not None for node in report.nodes)
        lines.append(("Config version", Text("differs between nodes" if is_read else "unknown", "warn")))
    if report.links and _links_are_healthy(report):
        numbers = ", ".join(str(number) for number in sorted({row.link for row in report.links}))
        down = any(node.state in _WITHOUT_LINKS for node in report.nodes)
        where = "between all online nodes" if down else "between all nodes"
        lines.append(("Links", Text.assemble(f"{numbers}: ", ("connected", "good"), f" {where}")))
    if report.ha is not None:
        lines.append(("HA", ha_summary_text(report.ha)))
    if report.replication is not None:
        lines.append(("Replication", summary_line(report.replication)))
    lines += [
        ("" if number else "Overrides", Text(override.message, "warn"))
        for number, override in enumerate(report.overrides)
    ]
    return lines


def _print_node_table(
    report: StatusReport | NodesReport, console: Console, *, detailed: bool, qdevice: QdeviceRow | None = None
) -> None:
    """Print one line per node and one for the QDevice. Narrow terminals drop the less important columns first."""
    print_rows(*node_table(report.nodes, detailed=detailed, qdevice=qdevice), console)
    for note in node_notes(report):
        console.print(Text(note, "unseen"))


def node_notes(report: StatusReport | NodesReport) -> list[str]:
    """Return the note of each node, preceded by the node's name. A note that a finding already shows is omitted."""
    evidence = {line for finding in report.findings for line in finding.evidence}
    noted = (node for node in report.nodes if node.note and node.note not in evidence)
    return [f"{node.name}: {node.note.removeprefix(f'{node.name}: ')}" for node in noted]


def node_table(
    nodes: Sequence[NodeRow], *, detailed: bool, qdevice: QdeviceRow | None
) -> tuple[list[Column], list[list[Cell]]]:
    """Return the columns and rows of the node table, with a last row for the QDevice."""
    columns = [*_COLUMNS]
    if detailed or any(node.votes not in (1, None) for node in nodes):
        columns.append(_VOTES)
    if detailed:
        columns += _DETAILS
    rows = [[cell(node) if _applies_to(node, column) else _NOTHING for column, cell in columns] for node in nodes]
    if qdevice is not None:
        state = qdevice_state(qdevice)
        cells: dict[str, Cell] = {
            "NODE": "qdevice",
            "STATE": (state.plain, str(state.style)),
            "ADDRESSES": qdevice.host,
            "VOTES": _known(qdevice.votes),
        }
        rows.append([cells.get(column.name, _NOTHING) for column, _ in columns])
    return [column for column, _ in columns], rows


def usage_cells(row: UsageRow) -> list[Cell]:
    """Return a node's cells for :data:`USAGE_COLUMNS`."""
    fullest = max(row.storages, key=lambda storage: storage.used_bytes / storage.total_bytes, default=None)
    return [
        row.node,
        _UNKNOWN if row.cpu_percent is None else f"{row.cpu_percent:.0f}% of {row.cpus}",
        _share(row.memory_used_bytes, row.memory_total_bytes, warn=False),
        _share(row.root_used_bytes, row.root_total_bytes),
        _share(fullest.used_bytes, fullest.total_bytes, suffix=f" ({fullest.name})") if fullest else _UNKNOWN,
    ]


def storage_cells(rows: Sequence[UsageRow]) -> list[list[Cell]]:
    """Return the node, the name and the usage of every storage."""
    return [
        [row.node, storage.name, _share(storage.used_bytes, storage.total_bytes)]
        for row in rows
        for storage in row.storages
    ]


def _share(used: int | None, total: int | None, *, suffix: str = "", warn: bool = True) -> Cell:
    if used is None or not total:
        return _UNKNOWN
    text = f"{used / total:.0%} of {compact_size(total)}{suffix}"
    return (text, "warn") if warn and used / total >= FULL_SHARE else text


def _applies_to(node: NodeRow, column: Column) -> bool:
    """Check that the column has a meaning for the node. A reinstalled node is standalone but still has a node ID."""
    return node.state is not NodeState.NOT_CLUSTERED or node.nodeid is not None or column.name not in _MEMBER_COLUMNS


def _links_are_healthy(report: StatusReport) -> bool:
    """Return whether all links are connected, except those of nodes without corosync. The matrix is then omitted."""
    down = {node.name for node in report.nodes if node.state in _WITHOUT_LINKS}
    return all(row.state is LinkState.CONNECTED or {row.source, row.target} & down for row in report.links)


def _known(value: Any, shown: Callable[[Any], str] = str) -> Cell:
    return _UNKNOWN if value is None else shown(value)


def _good(value: bool | None, yes: str, no: str) -> Cell:
    if value is None:
        return _UNKNOWN
    return (yes, "good") if value else (no, "bad")


def _guests(running: int | None, total: int | None) -> Cell:
    if total is None:
        return _UNKNOWN
    return f"{'?' if running is None else running}/{total} up" if total else _NOTHING


def _state(node: NodeRow) -> Cell:
    return _STATE_LABEL.get(node.state, node.state.value), _STATE_STYLE[node.state]


_NodeColumn = tuple[Column, Callable[[NodeRow], Cell]]
_COLUMNS: tuple[_NodeColumn, ...] = (
    (Column("NODE"), lambda node: node.name),
    (Column("STATE"), _state),
    (Column("QUORUM"), lambda node: _good(node.quorate, "yes", "NO")),
    (Column("VMS", shrink_order=1, hide_if_cut=True), lambda node: _guests(node.vms_running, node.vms)),
    (Column("CTS", shrink_order=1, hide_if_cut=True), lambda node: _guests(node.containers_running, node.containers)),
    (Column("UPTIME", shrink_order=3, hide_if_cut=True), lambda node: _known(node.uptime_seconds, span)),
    (Column("VERSION", shrink_order=4, hide_if_cut=True), lambda node: _known(node.version or None)),
    (
        Column("ADDRESSES", shrink_order=2, hide_if_cut=True),
        lambda node: _known("  ".join(link.address for link in node.addresses) or None),
    ),
)
_VOTES: _NodeColumn = (Column("VOTES", right=True, shrink_order=5, hide_if_cut=True), lambda node: _known(node.votes))
"""Normally hidden: every node has one vote, and the quorum line shows the total."""
_DETAILS: tuple[_NodeColumn, ...] = (
    (Column("ID", right=True, shrink_order=6, hide_if_cut=True), lambda node: _known(node.nodeid)),
    (Column("CONFIG", right=True, shrink_order=9, hide_if_cut=True), lambda node: _known(node.config_version)),
    (
        Column("CLOCK", right=True, shrink_order=8, hide_if_cut=True),
        lambda node: _known(node.clock_offset_seconds, "{:+.1f} s".format),
    ),
    (Column("/ETC/PVE", shrink_order=7, hide_if_cut=True), lambda node: _good(node.writable, "writable", "read-only")),
    (Column("REACHED BY", shrink_order=10, hide_if_cut=True), lambda node: node.via or _NOTHING),
)
