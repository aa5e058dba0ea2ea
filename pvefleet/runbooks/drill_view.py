"""The recovery drill as a table on the terminal, and as an HTML page."""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass

from rich.console import Console
from rich.text import Text

from pvefleet.core.formatting import duration, span
from pvefleet.runbooks.drill_report import DrillMethod, DrillReport, GuestDrill
from pvefleet.views.findings import print_findings
from pvefleet.views.headline import headline
from pvefleet.views.rows import Cell, Column, print_rows

_METHODS = {DrillMethod.HA: ("HA", ""), DrillMethod.NONE: ("NONE", "bad"), DrillMethod.UNKNOWN: ("unknown", "warn")}
_LEGEND = (
    "RPO: data that would be lost (age of the replica or backup; 0 on shared storage).",
    "RTO: time from failure to guest start, excluding operator response. ~ is an estimate; other times were rehearsed.",
)
_COLUMNS = (
    *(Column("GUEST", shrink_order=1), Column("NODE"), Column("RECOVERY"), Column("TARGET")),
    *(Column("RPO", right=True), Column("RTO", right=True), Column("TESTED")),
    Column("BLOCKERS", shrink_order=2, below=True),
)
_RESTORE_LEGEND = "RESTORE TEST: measured time to restore and start the guest from a backup, and the date of the test."
_TOTALS = (("bad", "unprotected"), ("warn", "at risk"), ("unseen", "unknown"), ("good", "recoverable"))
"""The style and the label of each group of guests, in the order of the page's table."""


@dataclass(frozen=True, slots=True)
class _Measure:
    """A guest's RPO or RTO.

    Attributes:
        share: the value divided by the objective; None if there is no value or no objective.
        unbounded: True if the guest cannot be recovered.
    """

    text: str
    style: str = ""
    share: float | None = None
    unbounded: bool = False


@dataclass(frozen=True, slots=True)
class _Row:
    guest: GuestDrill
    method: tuple[str, str]
    rpo: _Measure
    rto: _Measure

    @property
    def style(self) -> str:
        if self.guest.way in (DrillMethod.NONE, DrillMethod.UNKNOWN):
            return "bad" if self.guest.way is DrillMethod.NONE else "unseen"
        missed = any((measure.share or 0) > 1 for measure in (self.rpo, self.rto))
        test_failed = self.guest.restore_test is not None and not self.guest.restore_test.passed
        return "warn" if missed or test_failed or self.guest.obstacles else "good"

    @property
    def restore_test(self) -> tuple[str, str]:
        """The text and the style of the guest's last restore test."""
        test = self.guest.restore_test
        if test is None:
            return "-", ""
        if test.passed and test.restore_seconds is not None:
            return f"{duration(test.restore_seconds)}, {test.at[:10]}", ""
        return f"FAILED, {test.at[:10]}", "bad"


def _measure(text: str, seconds: int, objective: float | None) -> _Measure:
    if not objective:
        return _Measure(text)
    share = seconds / objective
    return _Measure(text, "bad" if share > 2 else "warn" if share > 1 else "good", share)


def _row(guest: GuestDrill, report: DrillReport) -> _Row:
    method = _METHODS.get(guest.way, (guest.way.value, ""))
    if guest.way is DrillMethod.NONE:
        return _Row(guest, method, _Measure("all data", "bad", unbounded=True), _Measure("-"))
    age, seconds = guest.age_seconds, guest.recovery_seconds
    rpo = rto = _Measure("?", "unseen")
    if age is not None and age >= 0:
        rpo = _measure("0" if guest.moment is None else duration(age), age, report.rpo_seconds)
    if seconds is not None:
        rto = _measure(f"{'' if guest.measured else '~'}{duration(seconds)}", seconds, report.rto_seconds)
    return _Row(guest, method, rpo, rto)


def _cells(row: _Row, *, with_tests: bool) -> list[Cell]:
    guest = row.guest
    return [
        f"{guest.vmid} {guest.name}".rstrip(),
        guest.node,
        row.method,
        guest.target or "-",
        (row.rpo.text, row.rpo.style),
        (row.rto.text, row.rto.style),
        guest.proven_at[:10] or "never",
        *([row.restore_test] if with_tests else []),
        ("; ".join(guest.obstacles), "warn"),
    ]


def _objectives(report: DrillReport) -> str:
    if not report.rpo_seconds and not report.rto_seconds:
        return "No objectives are set (rpo_seconds and rto_seconds in hosts.toml)."
    rpo = span(report.rpo_seconds) if report.rpo_seconds else "not set (rpo_seconds in hosts.toml)"
    rto = span(report.rto_seconds) if report.rto_seconds else "not set (rto_seconds in hosts.toml)"
    return f"Objectives: RPO {rpo}, RTO {rto}."


def _has_restore_tests(report: DrillReport) -> bool:
    return any(guest.restore_test for guest in report.guests)


def _legend(report: DrillReport) -> tuple[str, ...]:
    return (*_LEGEND, _RESTORE_LEGEND) if _has_restore_tests(report) else _LEGEND


def print_drill(report: DrillReport, console: Console) -> None:
    """Print the objectives, the guests and the findings."""
    console.print(Text(_objectives(report)))
    if report.guests:
        with_tests = _has_restore_tests(report)
        columns = (*_COLUMNS[:-1], Column("RESTORE TEST"), _COLUMNS[-1]) if with_tests else _COLUMNS
        print_rows(columns, [_cells(_row(guest, report), with_tests=with_tests) for guest in report.guests], console)
        for line in _legend(report):
            console.print(Text(line, "unseen"))
    else:
        console.print(Text("No guests were found.", "unseen"))
    if report.findings:
        console.print()
    print_findings(report.findings, console, if_none="")


def drill_page(report: DrillReport) -> str:
    """Return the drill as an HTML page. Unprotected guests come first."""
    from pvefleet.views.page import page

    order = [style for style, _ in _TOTALS]
    rows = sorted((_row(guest, report) for guest in report.guests), key=lambda row: order.index(row.style))
    counts = Counter(row.style for row in rows)
    totals = [
        (f"{'guest' if counts[style] == 1 else 'guests'} {label}", style, counts[style])
        for style, label in _TOTALS
        if counts[style]
    ]
    texts = {"objectives": _objectives(report), "legend": _legend(report), "with_tests": _has_restore_tests(report)}
    return page("drill.html", report=report, head=headline(report), rows=rows, totals=totals, **texts)
