"""Print snapshot trees, a snapshot's configuration, and orphaned snapshots."""

from __future__ import annotations

from collections.abc import Iterator

from rich.console import Console
from rich.text import Text

from pvefleet.cli.views.findings import print_findings
from pvefleet.cli.views.heading import print_report_findings, read_text
from pvefleet.cli.views.rows import Cell, Column, print_rows
from pvefleet.core.formatting import compact_size, count, span
from pvefleet.features.snapshots.config import CURRENT
from pvefleet.features.snapshots.report import (
    GuestSnapshots,
    ListedSnapshot,
    OrphanKind,
    OrphansReport,
    SnapshotConfigReport,
    SnapshotListReport,
    SnapshotOrigin,
    SnapshotState,
)

_COLUMNS = (
    Column("SNAPSHOT"),
    Column("AGE", right=True),
    Column("SIZE", right=True, shrink_order=1, hide_if_cut=True),
    Column("NOTES", shrink_order=2),
    Column("DESCRIPTION", shrink_order=3, free_text=True),
)
_ORPHAN_COLUMNS = (
    Column("GUEST", right=True),
    Column("NODE"),
    Column("SNAPSHOT"),
    Column("SIZE", right=True, shrink_order=1, hide_if_cut=True),
    Column("MISSING"),
    Column("COMMAND TO REMOVE", shrink_order=2, below=True),
)
_EXTERNAL_COLUMNS = (
    Column("GUEST", right=True),
    Column("NODE"),
    Column("VOLUME"),
    Column("OWNER"),
    Column("SNAPSHOTS", right=True),
)
_MISSING_LABELS = {
    OrphanKind.NO_ENTRY: "in config",
    OrphanKind.NO_GUEST: "guest",
    OrphanKind.NO_JOB: "job",
    OrphanKind.NO_DISK: "on disk",
}
_STALLED_LABELS = {SnapshotState.MAKING: "incomplete", SnapshotState.DELETING: "partly deleted"}
_ACTIVE_LABELS = {SnapshotState.MAKING: "being created", SnapshotState.DELETING: "being deleted"}
_INDENT = "  "


def print_snapshot_list(report: SnapshotListReport, console: Console) -> None:
    """Print the tree of every guest that has snapshots, then the findings.

    A snapshot is printed below its parent. The tree is indented only where a snapshot has several children, so a long
    chain stays in one column. ``current`` marks the guest's current state.
    """
    guests = [guest for guest in report.guests if guest.snapshots]
    if guests:
        rows = [row for guest in guests for row in _rows(guest)]
        print_rows(_COLUMNS, rows, console)
        console.print()
    console.print(Text(_summary(report, len(guests)), "title"))
    console.print()
    print_report_findings(report, console)


def print_snapshot_config(report: SnapshotConfigReport, console: Console) -> None:
    """Print the options as the native command does, or the changes that a rollback would make."""
    state = "current configuration" if report.snapshot == CURRENT else f"snapshot {report.snapshot}"
    console.print(Text(f"guest {report.vmid} on {report.node}, {state}", "title"))
    if report.diff is None:
        for key, value in report.options:
            console.print(f"{key}: {value}")
        return
    for line in report.diff:
        console.print(Text(line, "good" if line.startswith("+") else "bad"))
    if not report.diff:
        console.print("The current configuration is identical to the snapshot's.")


def print_orphans(report: OrphansReport, console: Console) -> None:
    """Print each orphan with what is missing and the command that removes it, after the snapshots of other tools."""
    if report.external:
        console.print(Text("Snapshots of other tools (not orphans; they may be the only restore points)", "title"))
        groups = [
            (str(group.vmid), group.node, group.dataset, group.owner, str(len(group.snapshots)))
            for group in report.external
        ]
        print_rows(_EXTERNAL_COLUMNS, groups, console)
        console.print()
    if report.orphans:
        rows = [
            (
                str(orphan.vmid),
                orphan.node,
                # Saved RAM is a separate volume, not a snapshot of a volume.
                orphan.dataset
                if f"-state-{orphan.snapshot}" in orphan.dataset
                else f"{orphan.dataset}@{orphan.snapshot}",
                "" if orphan.bytes is None else compact_size(orphan.bytes),
                _MISSING_LABELS[orphan.kind],
                orphan.command or f"(none: {orphan.doubt}) Inspect it: {orphan.inspection}",
            )
            for orphan in report.orphans
        ]
        print_rows(_ORPHAN_COLUMNS, rows, console)
        console.print()
    absent = "No orphaned snapshots" if report.nodes_read else "Orphaned snapshots are unknown"
    number = count(len(report.orphans), "orphaned snapshot") if report.orphans else absent
    console.print(Text(f"{number}; disks of {read_text(report)}", "title"))
    console.print()
    print_findings(report.findings, console, if_none="No other problems were found.")


def _summary(report: SnapshotListReport, with_snapshots: int) -> str:
    ram = f" ({report.ram_total} with RAM)" if report.ram_total else ""
    unread = sum(guest.snapshots is None for guest in report.guests)
    unseen = f", {count(unread, 'configuration')} could not be read" if unread else ""
    guests = f"{with_snapshots} of {count(len(report.guests), 'guest')}{unseen}"
    return f"{count(report.snapshots_total, 'snapshot')}{ram} on {guests}; {read_text(report)}"


def _rows(guest: GuestSnapshots) -> Iterator[tuple[Cell, ...]]:
    name = "?" if guest.name is None else guest.name
    head = " ".join(filter(None, ("CT" if guest.type == "lxc" else "VM", str(guest.vmid), name, "on", guest.node)))
    yield (head, "title"), "", "", (f"lock {guest.lock}", "warn") if guest.lock else "", ""
    for prefix, snapshot in outline(guest):
        if snapshot is None:
            yield (f"{_INDENT}{prefix}{CURRENT}", "hint"), "", "", "", ("you are here", "unseen")
        else:
            used_space = "" if snapshot.bytes is None else compact_size(snapshot.bytes)
            yield (
                f"{_INDENT}{prefix}{snapshot.name}",
                _age(snapshot),
                used_space,
                _notes(snapshot),
                _first_line(snapshot.description),
            )


def outline(guest: GuestSnapshots) -> Iterator[tuple[str, ListedSnapshot | None]]:
    """Yield the lines of a guest's tree as pairs of a prefix and a snapshot, or None for ``current``.

    ``|-`` and `` `- `` mark a branch. A line without such a mark is the child of the line above it.
    """
    children: dict[str | None, list[ListedSnapshot | None]] = {}
    for snapshot in guest.snapshots or ():
        children.setdefault(snapshot.parent, []).append(snapshot)
    children.setdefault(guest.current_parent, []).append(None)
    todo: list[tuple[str, str, ListedSnapshot | None]] = []

    def push(name: str | None, rest: str) -> None:
        below = children.get(name, [])
        for index in range(len(below) - 1, -1, -1):
            if len(below) == 1:
                todo.append((rest, rest, below[index]))
            elif index == len(below) - 1:
                todo.append((f"{rest}`- ", f"{rest}   ", below[index]))
            else:
                todo.append((f"{rest}|- ", f"{rest}|  ", below[index]))

    push(None, "")
    while todo:
        prefix, rest, entry = todo.pop()
        yield prefix, entry
        if entry is not None:
            push(entry.name, rest)


def _age(snapshot: ListedSnapshot) -> Cell:
    if snapshot.age_seconds is None:
        return ("?", "unseen")
    return span(snapshot.age_seconds) if snapshot.age_seconds >= 0 else (f"-{span(-snapshot.age_seconds)}", "warn")


def _notes(snapshot: ListedSnapshot) -> Cell:
    notes = ["RAM"] if snapshot.ram else []
    if snapshot.origin is not SnapshotOrigin.MANUAL:
        notes.append(snapshot.origin.value)
    if snapshot.snapstate:
        label = (_ACTIVE_LABELS if snapshot.at_work else _STALLED_LABELS).get(
            snapshot.state, f"incomplete ({snapshot.snapstate})"
        )
        return (", ".join([*notes, label]), "warn" if snapshot.at_work else "bad")
    return ", ".join(notes)


def _first_line(text: str) -> str:
    return text.strip().partition("\n")[0]
