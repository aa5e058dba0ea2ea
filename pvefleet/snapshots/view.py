"""The trees of ``snapshot.list``, and the configuration that a snapshot holds."""

from __future__ import annotations

from collections.abc import Iterator

from rich.console import Console
from rich.text import Text

from pvefleet.snapshots.report import (
    GuestSnapshots,
    ListedSnapshot,
    OrphanKind,
    OrphansReport,
    SnapshotConfigReport,
    SnapshotListReport,
    SnapshotOrigin,
    SnapshotState,
)
from pvefleet.views.findings import print_findings
from pvefleet.views.heading import print_wrong, read_text
from pvefleet.views.rows import Cell, Column, print_rows
from pvefleet.views.words import age, count, size

_COLUMNS = (
    Column("SNAPSHOT"),
    Column("AGE", right=True),
    Column("SIZE", right=True, gives=1, drops=True),
    Column("NOTES", gives=2),
    Column("DESCRIPTION", gives=3, free=True),
)
_ORPHAN_COLUMNS = (
    Column("GUEST", right=True),
    Column("NODE"),
    Column("SNAPSHOT"),
    Column("SIZE", right=True, gives=1, drops=True),
    Column("MISSING"),
    Column("COMMAND TO REMOVE", gives=2, below=True),
)
_LACKS = {
    OrphanKind.NO_ENTRY: "in config",
    OrphanKind.NO_GUEST: "guest",
    OrphanKind.NO_JOB: "job",
    OrphanKind.NO_DISK: "on disk",
}
_HALF = {SnapshotState.MAKING: "incomplete", SnapshotState.DELETING: "partly deleted"}
_WORK = {SnapshotState.MAKING: "being created", SnapshotState.DELETING: "being deleted"}
_CURRENT = "current"
_INDENT = "  "


def print_snapshot_list(report: SnapshotListReport, console: Console) -> None:
    """Print every guest that has snapshots with its tree, then what is wrong.

    A snapshot stands below the one it was taken on. The tree branches only where one has several that stand on it, so
    that a long chain stays a column; ``current`` is where the guest stands now.
    """
    guests = [guest for guest in report.guests if guest.snapshots]
    if guests:
        rows = [row for guest in guests for row in _rows(guest)]
        print_rows(_COLUMNS, rows, console)
        console.print()
    console.print(Text(_summary(report, len(guests)), "title"))
    console.print()
    print_wrong(report, console)


def print_snapshot_config(report: SnapshotConfigReport, console: Console) -> None:
    """Print the options as the native command does, or what going back would change."""
    console.print(Text(f"guest {report.vmid} on {report.node}, snapshot {report.snapshot}", "title"))
    if report.diff is None:
        for key, value in report.options:
            console.print(f"{key}: {value}")
        return
    for line in report.diff:
        console.print(Text(line, "good" if line.startswith("+") else "bad"))
    if not report.diff:
        console.print("The current configuration is identical to the snapshot's.")


def print_orphans(report: OrphansReport, console: Console) -> None:
    """Print each with what it lacks and what removes it."""
    if report.orphans:
        rows = [
            (
                str(one.vmid),
                one.node,
                # Memory is a volume of its own, and no snapshot of one.
                one.dataset if f"-state-{one.snapshot}" in one.dataset else f"{one.dataset}@{one.snapshot}",
                "" if one.bytes is None else size(one.bytes),
                _LACKS[one.kind],
                one.command,
            )
            for one in report.orphans
        ]
        print_rows(_ORPHAN_COLUMNS, rows, console)
        console.print()
    number = count(len(report.orphans), "orphaned snapshot") if report.orphans else "No orphaned snapshots"
    console.print(Text(f"{number}; disks of {read_text(report)}", "title"))
    console.print()
    print_findings(report.findings, console, well="No other problems were found.")


def _summary(report: SnapshotListReport, having: int) -> str:
    ram = f" ({report.ram_total} with RAM)" if report.ram_total else ""
    unread = sum(guest.snapshots is None for guest in report.guests)
    unseen = f", {count(unread, 'configuration')} could not be read" if unread else ""
    guests = f"{having} of {count(len(report.guests), 'guest')}{unseen}"
    return f"{count(report.snapshots_total, 'snapshot')}{ram} on {guests}; {read_text(report)}"


def _rows(guest: GuestSnapshots) -> Iterator[tuple[Cell, ...]]:
    name = "?" if guest.name is None else guest.name
    head = " ".join(filter(None, ("CT" if guest.type == "lxc" else "VM", str(guest.vmid), name, "on", guest.node)))
    yield (head, "title"), "", "", (f"lock {guest.lock}", "warn") if guest.lock else "", ""
    for lead, one in outline(guest):
        if one is None:
            yield (f"{_INDENT}{lead}{_CURRENT}", "hint"), "", "", "", ("you are here", "unseen")
        else:
            taken = "" if one.bytes is None else size(one.bytes)
            yield f"{_INDENT}{lead}{one.name}", _age(one), taken, _notes(one), _first_line(one.description)


def outline(guest: GuestSnapshots) -> Iterator[tuple[str, ListedSnapshot | None]]:
    """Yield the lines of a guest's tree: the lead before the name, and the snapshot, or None for ``current``.

    ``|-`` and `` `- `` mark what branches off; a line without one of these stands on the line above it.
    """
    children: dict[str | None, list[ListedSnapshot | None]] = {}
    for snapshot in guest.snapshots or ():
        children.setdefault(snapshot.parent, []).append(snapshot)
    children.setdefault(guest.current_parent, []).append(None)
    todo: list[tuple[str, str, ListedSnapshot | None]] = []

    def push(name: str | None, rest: str) -> None:
        below = children.get(name, [])
        for at in range(len(below) - 1, -1, -1):
            if len(below) == 1:
                todo.append((rest, rest, below[at]))
            elif at == len(below) - 1:
                todo.append((f"{rest}`- ", f"{rest}   ", below[at]))
            else:
                todo.append((f"{rest}|- ", f"{rest}|  ", below[at]))

    push(None, "")
    while todo:
        lead, rest, one = todo.pop()
        yield lead, one
        if one is not None:
            push(one.name, rest)


def _age(one: ListedSnapshot) -> Cell:
    if one.age_seconds is None:
        return ("?", "unseen")
    return age(one.age_seconds) if one.age_seconds >= 0 else (f"-{age(-one.age_seconds)}", "warn")


def _notes(one: ListedSnapshot) -> Cell:
    notes = ["RAM"] if one.ram else []
    if one.origin is not SnapshotOrigin.MANUAL:
        notes.append(one.origin.value)
    if one.snapstate:
        word = (_WORK if one.at_work else _HALF).get(one.state, f"incomplete ({one.snapstate})")
        return (", ".join([*notes, word]), "warn" if one.at_work else "bad")
    return ", ".join(notes)


def _first_line(text: str) -> str:
    return text.strip().partition("\n")[0]
