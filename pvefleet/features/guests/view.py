"""The table of ``guest.list``."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence

from rich.console import Console
from rich.text import Text

from pvefleet.cli.views.console import shows_all_columns
from pvefleet.cli.views.heading import print_report_findings, read_text
from pvefleet.cli.views.rows import Cell, Column, print_rows
from pvefleet.core.formatting import count
from pvefleet.features.guests.report import GuestListReport, ListedGuest
from pvefleet.model.guests.guest import GuestState

_UNKNOWN: Cell = ("?", "unseen")
_NONE: Cell = ("-", "unseen")
_STYLE = {
    GuestState.RUNNING: "good",
    GuestState.STOPPED: "unseen",
    GuestState.OTHER: "warn",
    GuestState.UNKNOWN: "unseen",
}
_COLUMNS = (
    Column("VMID", right=True),
    Column("TYPE", shrink_order=2, hide_if_cut=True),
    Column("NAME"),
    Column("NODE"),
    Column("STATE"),
    Column("MEMORY", right=True, shrink_order=4, hide_if_cut=True),
    Column("CPU", right=True, shrink_order=5, hide_if_cut=True),
    Column("SNAPS", right=True, shrink_order=3, hide_if_cut=True),
    Column("NOTES", shrink_order=1),
    Column("TAGS", shrink_order=6, free_text=True),
    Column("POOL", shrink_order=7, free_text=True),
)
_DETAILS = (Column("CONFIG FROM"),)


def print_guest_list(report: GuestListReport, console: Console) -> None:
    """Print one line per guest, then the findings."""
    if report.guests:
        _print_guests(report.guests, console)
    console.print(Text(_summary(report), "title"))
    console.print()
    if report.outside:
        console.print(Text("Guests on nodes outside the cluster", "title"))
        _print_guests(report.outside, console)
        console.print()
    print_report_findings(report, console)


def _print_guests(guests: Sequence[ListedGuest], console: Console) -> None:
    columns = _COLUMNS + (_DETAILS if shows_all_columns(console) else ())
    print_rows(columns, [_row(guest)[: len(columns)] for guest in guests], console)


def _summary(report: GuestListReport) -> str:
    ordered = sorted(report.guests, key=lambda guest: list(GuestState).index(guest.state))
    states = Counter(guest.detail if guest.state is GuestState.OTHER else guest.state.value for guest in ordered)
    parts = [f"{number} {state}" for state, number in states.items()]
    shown = f"{len(report.guests)} of {count(report.guests_total, 'guest')}"
    if not report.guests_total and not report.guests_known:
        shown = "The guests are unknown"
    return f"{shown}{': ' + ', '.join(parts) if parts else ''}; {read_text(report)}"


def _row(guest: ListedGuest) -> tuple[Cell, ...]:
    return (
        str(guest.vmid),
        guest.type,
        _UNKNOWN if guest.name is None else guest.name or _NONE,
        guest.node,
        _state(guest),
        _UNKNOWN if guest.memory_mib is None else _memory(guest.memory_mib),
        _cores(guest),
        _UNKNOWN if guest.snapshots is None else str(guest.snapshots) if guest.snapshots else _NONE,
        _notes(guest),
        _UNKNOWN if guest.tags is None else " ".join(guest.tags) or _NONE,
        _UNKNOWN if guest.pool is None else guest.pool or _NONE,
        guest.config_from or _UNKNOWN,
    )


def _state(guest: ListedGuest) -> Cell:
    if guest.state is GuestState.UNKNOWN:
        return _UNKNOWN
    return (guest.detail or guest.state.value, _STYLE[guest.state])


def _cores(guest: ListedGuest) -> Cell:
    if guest.cores is not None:
        return str(guest.cores)
    return "all" if guest.type == "lxc" and guest.config_from else _UNKNOWN


def _notes(guest: ListedGuest) -> Cell:
    if not guest.config_from and guest.ha_managed is None:
        return _UNKNOWN
    notes = [f"lock {guest.lock}"] if guest.lock else []
    notes += ["template"] if guest.template else []
    notes += ["HA"] if guest.ha_managed else []
    text = ", ".join(notes)
    if not text:
        return _NONE
    return (text, "warn") if guest.lock else text


def _memory(mib: int) -> str:
    if mib < 1024:
        return f"{mib}M"
    return f"{mib // 1024}G" if mib % 1024 == 0 else f"{mib / 1024:.1f}G"
