"""Print the ``cluster.corosync`` report: the settings, drift between files and daemons, and the resulting timers."""

from __future__ import annotations

from rich.console import Console
from rich.text import Text

from pvefleet.cli.views.heading import print_heading, print_report_findings
from pvefleet.cli.views.rows import Cell, Column, print_rows
from pvefleet.features.corosync.report import CorosyncReport, Origin, Reload, Waits

_Table = tuple[list[Column], list[list[Cell]]]
_UNKNOWN: Cell = ("?", "unseen")
_NOTHING: Cell = ("-", "unseen")
_ACTION_LABELS = {
    Waits.COPY: "file sync",
    Waits.RELOAD: "reload",
    Waits.NEXT_RELOAD: "next reload",
    Waits.RESTART: "restart",
    Waits.REFUSED: "manual fix",
}
_RELOAD_CELLS: dict[Reload, Cell] = {
    Reload.OK: ("ok", "good"),
    Reload.REFUSED: ("rejected", "bad"),
    Reload.NONE: _NOTHING,
    Reload.UNKNOWN: _UNKNOWN,
}
_TIMES = (
    ("node failure", "node_loss", "until the other nodes form a new membership"),
    ("link failure", "link_loss", "until the link is reported as down"),
    ("link recovery", "link_return", "until the link is reported as connected"),
    ("config reload", "reload", "until all members run the new version"),
    ("faulty config", "cut_shows", "until a partition caused by a reload is detected"),
    ("corosync restart", "rejoin", "until the node is a member with writable /etc/pve"),
)


def print_corosync(report: CorosyncReport, console: Console) -> None:
    """Print the configuration, its copies, the drift, the effective timers and the findings."""
    _print_head(report, console)
    for table in (_settings, _members, _copies, _drift, _timers, _times):
        columns, rows = table(report)
        if rows:
            console.print()
            print_rows(columns, rows, console)
    console.print()
    print_report_findings(report, console)


def _print_head(report: CorosyncReport, console: Console) -> None:
    version = Text("?", "unseen") if report.config_version is None else Text(str(report.config_version))
    running = {row.running_version for row in report.copies if row.running_version is not None}
    if report.config_version is not None and running == {report.config_version}:
        version.append(" on all responding nodes", "unseen")
    elif running:
        version.append(f", running: {', '.join(map(str, sorted(running)))}", "warn")
    print_heading(report, [("Config version", version)] if report.config_version or running else [], console)


def _settings(report: CorosyncReport) -> _Table:
    return [Column("SETTING"), Column("VALUE")], [[setting.key, setting.value] for setting in report.settings]


def _members(report: CorosyncReport) -> _Table:
    links = sorted({entry.link for row in report.members for entry in row.addresses})
    columns = [Column("NODE"), Column("ID", right=True), Column("VOTES", right=True)]
    columns += [Column(f"LINK {link}") for link in links]
    rows: list[list[Cell]] = []
    for row in report.members:
        addresses = {entry.link: entry.address for entry in row.addresses}
        rows.append([row.name, str(row.nodeid), str(row.votes), *(addresses.get(link, _NOTHING) for link in links)])
    return columns, rows


def _copies(report: CorosyncReport) -> _Table:
    columns = [
        Column("VERSIONS"),
        Column("/etc/pve", right=True),
        Column("/etc/corosync", right=True),
        Column("MATCH"),
        Column("RUNNING", right=True),
        Column("LAST RELOAD"),
        Column("NOTE", shrink_order=1, below=True),
    ]
    rows: list[list[Cell]] = [
        [
            row.name,
            _version(row.cluster_version, report.config_version),
            _version(row.local_version, report.config_version),
            _UNKNOWN if row.same is None else ("yes", "good") if row.same else ("no", "bad"),
            _version(row.running_version, report.config_version),
            _RELOAD_CELLS[row.reload],
            (row.note, "unseen"),
        ]
        for row in report.copies
    ]
    return columns, rows


def _version(version: int | None, newest: int | None) -> Cell:
    if version is None:
        return _UNKNOWN
    return str(version), "" if version == newest else "warn"


def _drift(report: CorosyncReport) -> _Table:
    read = sum(1 for row in report.copies if row.local_version is not None)
    columns = [
        Column("DIFFERING SETTING"),
        Column("/etc/pve", shrink_order=2, hide_if_cut=True),
        Column("LOCAL"),
        Column("RUNNING"),
        Column("NEEDS"),
        Column("NODES", shrink_order=1, free_text=True),
    ]
    rows: list[list[Cell]] = [
        [
            row.key,
            row.record or _NOTHING,
            row.local or _NOTHING,
            row.running or _NOTHING,
            (_ACTION_LABELS[row.waits], "unseen" if row.waits is Waits.NEXT_RELOAD else "warn"),
            "all responding" if 1 < read == len(row.nodes) else ", ".join(row.nodes),
        ]
        for row in report.drift
    ]
    return columns, rows


def _timers(report: CorosyncReport) -> _Table:
    columns = [
        Column("TIMER"),
        Column("RUNNING", right=True),
        Column("CONFIGURED", right=True, shrink_order=2, hide_if_cut=True),
        Column("SOURCE", shrink_order=1, free_text=True),
        Column("PER NODE", shrink_order=3, below=True),
    ]
    rows: list[list[Cell]] = []
    for row in report.timers:
        same = row.value is None or row.configured is None or row.value == row.configured
        differing = ", ".join(f"{entry.node} {entry.value}" for entry in row.differing)
        rows.append(
            [
                row.key,
                _UNKNOWN if row.value is None else (_number(row.value, row.unit), "" if same else "warn"),
                _UNKNOWN if row.configured is None else _number(row.configured, row.unit),
                (row.how or "default", "" if row.origin is Origin.SET else "unseen"),
                (differing, "warn"),
            ]
        )
    return columns, rows


def _number(value: int, unit: str) -> str:
    return f"{value} {unit}" if unit else f"{value}   "


def _times(report: CorosyncReport) -> _Table:
    columns = [Column("EVENT"), Column("MAX TIME", right=True), Column("", shrink_order=1, free_text=True)]
    rows: list[list[Cell]] = [
        [event, f"{getattr(report.times, name):.1f} s", (meaning, "unseen")]
        for event, name, meaning in _TIMES
        if report.times
    ]
    return columns, rows
