"""The tables of ``guest.backups``."""

from __future__ import annotations

from collections.abc import Iterator

from rich.console import Console
from rich.text import Text

from pvefleet.cli.views.heading import print_report_findings, read_text
from pvefleet.cli.views.local_time import local_time
from pvefleet.cli.views.rows import Cell, Column, print_rows
from pvefleet.core.formatting import compact_size, count, named, span
from pvefleet.facts.backup.backups import KeyState, Verification
from pvefleet.features.recovery.guest_restore.listing_report import (
    GuestBackups,
    GuestBackupsReport,
    ListedBackup,
    ListedCopy,
)
from pvefleet.model.copies.copy import CopyKind

_TAKEN = Column("TAKEN")
_COLUMNS = (
    Column("VMID", right=True),
    Column("NAME", shrink_order=2),
    Column("NODE"),
    _TAKEN,
    Column("AGE", right=True, shrink_order=3, hide_if_cut=True),
    Column("SIZE", right=True, shrink_order=4, hide_if_cut=True),
    Column("STORAGE"),
    Column("STATUS", shrink_order=1),
    Column("VOLUME ID", shrink_order=5, hide_if_cut=True),
    Column("NOTES", shrink_order=6, free_text=True),
)
_COPY_COLUMNS = (
    Column("VMID", right=True),
    Column("COPY"),
    Column("NODE"),
    Column("AGE", right=True),
    Column("UNIQUE DATA"),
    Column("STATUS"),
    Column("VOLUMES", shrink_order=2, hide_if_cut=True),
)
_UNKNOWN: Cell = ("?", "unseen")
_NONE: Cell = ("-", "unseen")
_KEY_LABELS = {KeyState.PRESENT: "encrypted", KeyState.MISSING: "no key", KeyState.DIFFERENT: "wrong key"}
_VERIFICATION_LABELS = {Verification.OK: "verified", Verification.FAILED: "corrupt"}


def print_guest_backups(report: GuestBackupsReport, console: Console) -> None:
    """Print one line per restore point and per guest that has none, the copies on the nodes, and the findings."""
    if report.guests:
        # The zone's abbreviation changes with daylight saving time. A common one is named once, in the heading.
        zones = {_taken(backup)[1] for guest in report.guests for backup in guest.backups}
        zone = zones.pop() if len(zones) == 1 else ""
        columns = [Column(f"TAKEN ({zone})") if zone and column is _TAKEN else column for column in _COLUMNS]
        print_rows(columns, [row for guest in report.guests for row in _rows(report, guest, zone)], console)
    console.print(Text(_summary(report), "title"))
    if rows := [_copy_row(guest, copy) for guest in report.guests if guest.copies[1:] for copy in guest.copies]:
        console.print()
        print_rows(_COPY_COLUMNS, rows, console)
        for guest in (guest for guest in report.guests if guest.copies[1:]):
            for copy in (copy for copy in guest.copies if copy.problem):
                console.print(Text(f"{guest.vmid}, {copy.kind} on {copy.node}: {copy.problem}"))
    console.print()
    print_report_findings(report, console)


def _copy_row(guest: GuestBackups, copy: ListedCopy) -> tuple[Cell, ...]:
    age = _NONE if copy.kind is CopyKind.ATTACHED else _UNKNOWN
    return (
        str(guest.vmid),
        copy.kind,
        copy.node,
        age if copy.age_seconds is None else span(copy.age_seconds),
        {True: "yes", False: "no", None: _UNKNOWN}[copy.unique],
        ("unusable" if copy.complete else "incomplete", "warn") if copy.problem else "complete",
        ", ".join(copy.volumes),
    )


def _taken(backup: ListedBackup) -> tuple[str, str]:
    """Return the local time of a backup without its seconds, and the abbreviation of the zone."""
    time, _, zone = local_time(backup.taken_at).rpartition(" ")
    return time.rpartition(":")[0], zone


def _rows(report: GuestBackupsReport, guest: GuestBackups, common_zone: str) -> Iterator[tuple[Cell, ...]]:
    name = _UNKNOWN if guest.name is None else guest.name or _NONE
    # A backup does not show whether its guest was deleted or belongs to another cluster.
    node = ("absent", "warn") if guest.deleted else guest.node or _UNKNOWN
    if not guest.backups:
        yield (str(guest.vmid), name, node, ("no backup", "warn") if report.complete else _UNKNOWN, *[_NONE] * 6)
    for backup in guest.backups:
        is_everywhere = len(backup.nodes) == report.nodes_read > 1
        yield (
            str(guest.vmid),
            name,
            node,
            _taken(backup)[0] if common_zone else " ".join(_taken(backup)),
            span(backup.age_seconds),
            compact_size(backup.size_bytes),
            backup.storage if is_everywhere else f"{backup.storage} on {named(backup.nodes, 'node')}",
            _status(guest, backup),
            backup.volid,
            backup.notes if backup.notes not in ("", guest.name) else _NONE,
        )


def _status(guest: GuestBackups, backup: ListedBackup) -> Cell:
    labels = (
        _VERIFICATION_LABELS.get(backup.verification),
        _KEY_LABELS.get(backup.key_state),
        "protected" if backup.protected else None,
        None if backup.type == guest.type else "was a VM" if backup.type == "qemu" else "was a container",
    )
    text = ", ".join(filter(None, labels))
    is_unusable = backup.verification is Verification.FAILED or backup.key_state in (
        KeyState.MISSING,
        KeyState.DIFFERENT,
    )
    return (text, "warn") if is_unusable else text or _NONE


def _summary(report: GuestBackupsReport) -> str:
    covered = [guest for guest in report.guests if guest.backups]
    points = count(sum(len(guest.backups) for guest in covered), "restore point")
    text = f"{'' if report.complete else 'at least '}{points} of {count(len(covered), 'guest')}"
    if deleted := sum(1 for guest in covered if guest.deleted):
        text += f" ({deleted} not in this cluster)"
    if report.complete and (uncovered := len(report.guests) - len(covered)):
        text += f"; {count(uncovered, 'guest')} without a backup"
    return f"{text}; {read_text(report)}"
