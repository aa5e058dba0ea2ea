"""The guests of a failed node, as a table for a terminal or a page."""

from __future__ import annotations

from collections.abc import Sequence

from rich.console import Console
from rich.text import Text

from pvefleet.cli.views.console import print_labeled
from pvefleet.cli.views.local_time import local_time
from pvefleet.cli.views.rows import Cell
from pvefleet.core.formatting import duration, listed
from pvefleet.core.guest_outage import DataFate, GuestOutage

HEADINGS = ("GUEST", "WENT DOWN", "RECOVERY", "DOWNTIME", "MISSING WRITES", "THEIR FATE")
_FATES = {
    DataFate.NONE_LOST: ("-", ""),
    DataFate.KEPT: ("kept", "good"),
    DataFate.ON_NODE: ("on the failed node, not salvaged yet", "warn"),
    DataFate.OVERWRITTEN: ("overwritten by replication", "bad"),
    DataFate.REMOVED: ("deleted with the old disks", "warn"),
    DataFate.UNKNOWN: ("unknown", "warn"),
}


def outage_rows(guests: Sequence[GuestOutage]) -> list[list[Cell]]:
    """Return one row for each guest."""
    return [
        [_name(guest), local_time(guest.down_at), _recovery(guest), _downtime(guest), _loss(guest), _fate(guest)]
        for guest in guests
    ]


def print_guest_outages(guests: Sequence[GuestOutage], console: Console) -> None:
    """Print a short paragraph for each guest. The names of the datasets would not fit into a table."""
    for guest in guests:
        text = Text(f"down at {local_time(guest.down_at, '%H:%M:%S')}, {_recovery(guest)}; downtime {_downtime(guest)}")
        text.append(f"; missing writes: {_loss(guest)}")
        if guest.fate is not DataFate.NONE_LOST:
            text.append(", ").append(*_fate(guest))
        print_labeled(f"  {_name(guest)}: ", "title", text, console)


def _name(guest: GuestOutage) -> str:
    return f"{guest.label} ({guest.name})" if guest.name else guest.label


def _recovery(guest: GuestOutage) -> str:
    return f"recovered on {guest.node} by {guest.recovered_by}" if guest.recovered_by else f"stayed on {guest.node}"


def _downtime(guest: GuestOutage) -> str:
    return "unknown (no start is logged)" if guest.up_at is None else duration(max(0.0, guest.up_at - guest.down_at))


def _loss(guest: GuestOutage) -> str:
    if guest.fate is DataFate.NONE_LOST:
        return "none"
    if guest.lost_seconds is None:
        return "unknown duration"
    return f"{'at least' if guest.or_more else 'about'} {guest.lost_seconds} s"


def _fate(guest: GuestOutage) -> tuple[str, str]:
    text, style = _FATES[guest.fate]
    return f"{text} in {listed(guest.volumes)}" if guest.fate is DataFate.KEPT else text, style
