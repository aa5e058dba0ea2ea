"""``cluster.status --html``: the nodes on a circle, a line for each link between two, and the findings."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from math import cos, hypot, pi, sin

from pvefleet.cluster.status import LinkState, NodeState, StatusReport
from pvefleet.views.headline import headline
from pvefleet.views.page import page

Point = tuple[int, int]

_MARGIN = 70
_APART = 7
"""Between two links of the same nodes."""
_STYLES = {NodeState.ONLINE: "good", NodeState.OFFLINE: "bad", NodeState.NOT_SEEN: "unseen"}
_DASHES = {"good": "none", "bad": "8 5", "unseen": "2 4"}


@dataclass(frozen=True, slots=True)
class Wire:
    """One link between two nodes, by both of their views."""

    start: Point
    end: Point
    style: str
    words: str


def status_page(report: StatusReport) -> str:
    """Return the page."""
    number = len(report.nodes)
    radius = max(150, 21 * number)
    # Two stand side by side; of more, the first one is at the top.
    turns = [2 * pi * at / number - (pi if number == 2 else pi / 2) for at in range(number)]
    top = min((sin(turn) for turn in turns), default=0.0)
    places = {
        node.name: (round(_MARGIN + radius * (1 + cos(turn))), round(_MARGIN / 2 + radius * (sin(turn) - top)))
        for node, turn in zip(report.nodes, turns, strict=True)
    }
    return page(
        "status.html",
        report=report,
        head=headline(report),
        size=2 * (radius + _MARGIN),
        height=max((y for _, y in places.values()), default=0) + _MARGIN // 2,
        places=places,
        wires=list(wires(report, places)),
        styles=_STYLES,
        dashes=_DASHES,
    )


def wires(report: StatusReport, places: Mapping[str, Point]) -> Iterator[Wire]:
    """Yield the lines. A link is only as good as the worse of its two directions."""
    seen: dict[tuple[str, str, int], list[LinkState]] = {}
    for row in report.links:
        if row.source in places and row.target in places and row.source != row.target:
            seen.setdefault((min(row.source, row.target), max(row.source, row.target), row.link), []).append(row.state)
    numbers = sorted({link for _, _, link in seen})
    for (one, other, link), states in seen.items():
        (x1, y1), (x2, y2) = places[one], places[other]
        aside = _APART * (numbers.index(link) - (len(numbers) - 1) / 2) / hypot(x2 - x1, y2 - y1)
        dx, dy = round((y1 - y2) * aside), round((x2 - x1) * aside)
        whole = states == [LinkState.CONNECTED] * 2
        style, word = ("bad", "down") if LinkState.DOWN in states else ("unseen", "not seen")
        style, word = ("good", "connected") if whole else (style, word)
        yield Wire((x1 + dx, y1 + dy), (x2 + dx, y2 + dy), style, f"link {link}, {one} and {other}: {word}")
