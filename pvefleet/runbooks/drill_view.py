"""A drill: a line for each guest, or the same with its age as a bar."""

from __future__ import annotations

from rich.console import Console
from rich.text import Text

from pvefleet.core.words import duration, span
from pvefleet.runbooks.drill_report import DrillReport, GuestDrill, Way
from pvefleet.views.findings import print_findings
from pvefleet.views.headline import headline
from pvefleet.views.rows import Cell, Column, print_rows

_WAYS = {Way.HA: ("HA", ""), Way.NONE: ("nothing", "bad"), Way.UNKNOWN: ("?", "warn")}
_LEGEND = "TAKES is from the loss until the start, without people's time: ~ is estimated, the others were rehearsed."
_COLUMNS = (
    *(Column("GUEST", gives=1), Column("ON"), Column("BY"), Column("TO")),
    *(Column("AGE", right=True), Column("TAKES", right=True), Column("PROVEN")),
    Column("WHAT WOULD STOP IT", gives=2, below=True),
)


def _cells(guest: GuestDrill, rpo: float | None) -> list[Cell]:
    age, seconds = guest.age_seconds, guest.recovery_seconds
    style = "" if age is None or rpo is None else "bad" if age > 2 * rpo else "warn" if age > rpo else "good"
    return [
        f"{guest.vmid} {guest.name}".rstrip(),
        guest.node,
        _WAYS.get(guest.way, (guest.way.value, "")),
        guest.target or "-",
        ("-" if age is None else "shared" if guest.moment is None else span(age) if age >= 0 else "?", style),
        "-" if seconds is None else f"{'' if guest.measured else '~'}{duration(seconds)}",
        guest.proven_at[:10] or "never",
        ("; ".join(guest.obstacles), "warn"),
    ]


def _objectives(report: DrillReport) -> str:
    rpo = f"lose at most {span(report.rpo_seconds)}" if report.rpo_seconds else "no rpo_seconds in hosts.toml"
    rto = f"run again within {span(report.rto_seconds)}" if report.rto_seconds else "no rto_seconds in hosts.toml"
    return f"Objectives: {rpo}; {rto}."


def print_drill(report: DrillReport, console: Console) -> None:
    """Print the objectives, the guests, and what is missed."""
    console.print(Text(_objectives(report)))
    if report.guests:
        print_rows(_COLUMNS, [_cells(one, report.rpo_seconds) for one in report.guests], console)
        console.print(Text(_LEGEND, "unseen"))
    else:
        console.print(Text("No guest was seen there.", "unseen"))
    if report.findings:
        console.print()
    print_findings(report.findings, console, well="")


def drill_page(report: DrillReport) -> str:
    """Return the same as a page."""
    from pvefleet.views.page import page

    longest = max([1, 1.25 * (report.rpo_seconds or 0), *(one.age_seconds or 0 for one in report.guests)])
    rows = [(one, _cells(one, report.rpo_seconds)) for one in report.guests]
    words = {"objectives": _objectives(report), "legend": _LEGEND}
    return page("drill.html", report=report, head=headline(report), rows=rows, whole=longest, **words)
