"""``cluster.status --html``: the contents of the terminal view, a diagram of the links, and the guests."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from math import cos, hypot, pi, sin

from pvefleet.cli.views.headline import headline
from pvefleet.cli.views.page import page
from pvefleet.cli.views.rows import Cell
from pvefleet.core.report import LinkRow, LinkState
from pvefleet.features.status.report import GuestRow, StatusReport
from pvefleet.features.status.view import (
    ONLY_IN_CHECK,
    USAGE_COLUMNS,
    node_notes,
    node_table,
    status_lines,
    storage_cells,
    usage_cells,
)
from pvefleet.model.guests.guest import GuestState

Point = tuple[int, int]

_MARGIN_X, _MARGIN_Y = 54, 24
_LINK_GAP = 16
"""Pixels between two links of the same pair of nodes."""
_MAX_DRAWN_NODES = 8
"""The links of a larger cluster are too dense to read in a diagram."""
_LINK_STYLES = {LinkState.CONNECTED: "good", LinkState.DOWN: "bad", LinkState.UNKNOWN: "unseen"}
_DASHES = {"good": "none", "bad": "8 5", "unseen": "2 4"}
_GUEST_STYLES = {GuestState.RUNNING: "good", GuestState.UNKNOWN: "unseen", GuestState.OTHER: "warn"}


@dataclass(frozen=True, slots=True)
class Wire:
    """One link between two nodes in the diagram."""

    link: int
    start: Point
    end: Point
    label_at: Point
    style: str
    title: str


def status_page(report: StatusReport) -> str:
    """Return the status as an HTML page."""
    names = [node.name for node in report.nodes]
    places = _places(names) if len(names) <= _MAX_DRAWN_NODES else {}
    columns, rows = node_table(report.nodes, detailed=True, qdevice=report.qdevice)
    headings = [column.name for column in columns]
    return page(
        "status.html",
        report=report,
        head=headline(report),
        lines=status_lines(report),
        places=places,
        states={name: row[headings.index("STATE")] for name, row in zip(names, rows, strict=False)},
        width=max((x for x, _ in places.values()), default=0) + _MARGIN_X,
        height=max((y for _, y in places.values()), default=0) + _MARGIN_Y,
        wires=list(wires(report, places)),
        dashes=_DASHES,
        node_headings=headings,
        node_rows=rows,
        node_notes=node_notes(report),
        usage_headings=[column.name for column in USAGE_COLUMNS],
        usage_rows=[usage_cells(row) for row in report.usage],
        storage_rows=storage_cells(report.usage),
        only_in_check=ONLY_IN_CHECK,
        link_rows=[_link_cells(link) for link in report.links if link.state is not LinkState.CONNECTED],
        guest_rows=[_guest_cells(guest) for guest in report.guests],
    )


def _link_cells(link: LinkRow) -> list[Cell]:
    state = (link.state.value, _LINK_STYLES[link.state])
    return [str(link.link), link.source, link.target, state, f"{link.source_address} → {link.target_address}"]


def _guest_cells(guest: GuestRow) -> list[Cell]:
    state = (guest.detail if guest.state is GuestState.OTHER else guest.state.value, _GUEST_STYLES.get(guest.state, ""))
    return [str(guest.vmid), "CT" if guest.type == "lxc" else "VM", guest.name or "-", guest.node, state]


def _places(names: list[str]) -> dict[str, Point]:
    """Place the nodes on a circle, the first at the top. Two nodes are placed side by side."""
    radius = 35 * max(3, len(names))
    angles = [2 * pi * index / len(names) - (pi if len(names) == 2 else pi / 2) for index in range(len(names))]
    left, top = min(map(cos, angles), default=0.0), min(map(sin, angles), default=0.0)
    return {
        name: (round(_MARGIN_X + radius * (cos(angle) - left)), round(_MARGIN_Y + radius * (sin(angle) - top)))
        for name, angle in zip(names, angles, strict=True)
    }


def wires(report: StatusReport, places: Mapping[str, Point]) -> Iterator[Wire]:
    """Yield a line for each link between two nodes, with the worse state of its two directions."""
    states: dict[tuple[str, str, int], list[LinkState]] = {}
    for row in report.links:
        if row.source in places and row.target in places and row.source != row.target:
            first, second = sorted((row.source, row.target))
            states.setdefault((first, second, row.link), []).append(row.state)
    numbers = sorted({link for _, _, link in states})
    gap = min(_LINK_GAP, 2 * _LINK_GAP / max(1, len(numbers) - 1))
    for (first, second, link), directions in states.items():
        (x1, y1), (x2, y2) = places[first], places[second]
        position = numbers.index(link) - (len(numbers) - 1) / 2
        offset = gap * position / hypot(x2 - x1, y2 - y1)
        dx, dy = round((y1 - y2) * offset), round((x2 - x1) * offset)
        # Labels are off center, because the diagonals of the diagram cross at their centers.
        along = 0.5 if len(places) <= 3 else 0.36
        label_at = round(x1 + dx + (x2 - x1) * along), round(y1 + dy + (y2 - y1) * along)
        state = LinkState.DOWN if LinkState.DOWN in directions else LinkState.UNKNOWN
        if directions == [LinkState.CONNECTED] * 2:
            state = LinkState.CONNECTED
        title = f"link {link}, {first} and {second}: {state.value}"
        yield Wire(link, (x1 + dx, y1 + dy), (x2 + dx, y2 + dy), label_at, _LINK_STYLES[state], title)
