"""The recovery drill as a table on the terminal, and as an HTML page."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass

from rich.console import Console
from rich.text import Text

from pvefleet.cli.views.findings import print_findings
from pvefleet.cli.views.headline import headline
from pvefleet.cli.views.rows import Cell, Column, print_rows
from pvefleet.core.formatting import duration, span
from pvefleet.features.drill.report import DrillMethod, DrillReport, GuestDrill, GuestListSource, LostSite

_METHODS = {DrillMethod.HA: ("HA", ""), DrillMethod.NONE: ("NONE", "bad"), DrillMethod.UNKNOWN: ("unknown", "warn")}
_LEGEND = (
    "RPO: data that would be lost (age of the replica or backup; 0 on shared storage).",
    "RTO: time from failure to guest start, excluding operator response. ~ is an estimate; other times were rehearsed.",
)
_COLUMNS = (
    *(Column("GUEST", shrink_order=1), Column("NODE"), Column("RECOVERY"), Column("TARGET"), Column("START")),
    *(Column("RPO", right=True), Column("RTO", right=True), Column("TESTED"), Column("RESTORE TEST")),
    Column("BLOCKERS", shrink_order=2, below=True),
)
_RESTORE_LEGEND = "RESTORE TEST: measured time to restore and start the guest from a backup, and the date of the test."
_NODE_ASSUMPTIONS = "Each row assumes that the guest's own node has failed."
_SITE_LEGEND = (
    "RPO: data that would be lost (age of the newest backup on the standby).",
    "RTO: sum of the restore times up to this guest. ~ includes an estimate.",
    _RESTORE_LEGEND,
)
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
    is_verified: bool = True

    @property
    def style(self) -> str:
        if self.guest.way in (DrillMethod.NONE, DrillMethod.UNKNOWN):
            return "bad" if self.guest.way is DrillMethod.NONE else "unseen"
        missed = any((measure.share or 0) > 1 for measure in (self.rpo, self.rto))
        test_failed = self.guest.restore_test is not None and not self.guest.restore_test.passed
        return "warn" if missed or test_failed or self.guest.obstacles else "good" if self.is_verified else "unseen"

    @property
    def start(self) -> str:
        return "-" if self.guest.way is DrillMethod.NONE else {True: "yes", False: "no", None: "?"}[self.guest.start]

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
    return _Row(guest, method, rpo, rto, is_verified=not report.config_only)


def _cells(row: _Row, columns: Sequence[Column]) -> list[Cell]:
    guest = row.guest
    cells: dict[str, Cell] = {
        "GUEST": f"{guest.vmid} {guest.name}".rstrip(),
        "NODE": guest.node,
        "RECOVERY": row.method,
        "TARGET": guest.target or "-",
        "START": row.start,
        "RPO": (row.rpo.text, row.rpo.style),
        "RTO": (row.rto.text, row.rto.style),
        "TESTED": guest.proven_at[:10] or "never",
        "RESTORE TEST": row.restore_test,
        "BLOCKERS": ("; ".join(guest.obstacles), "warn"),
    }
    return [cells[column.name] for column in columns]


def _columns(report: DrillReport) -> list[Column]:
    """Return the columns that apply. The guests of a lost site can be tested only by a restore test."""
    omitted = ("NODE", "TESTED") if report.site else () if _has_restore_tests(report) else ("RESTORE TEST",)
    unknown = ("RPO", "RTO", "TESTED") if report.config_only else ()
    return [column for column in _COLUMNS if column.name not in (*omitted, *unknown)]


def _site_assumptions(report: DrillReport, site: LostSite) -> str:
    storage = f" from storage {site.backups}" if site.backups else ""
    guests = {
        GuestListSource.NODES: "",
        GuestListSource.CONFIG_BACKUP: f" They are listed as in its configuration backup of {site.guests_at}.",
        GuestListSource.BACKUPS: " Only guests with a backup are listed.",
    }
    return f"If {report.lost} is lost, {report.cluster} restores its guests{storage}.{guests[site.guests_from]}"


def _objectives(report: DrillReport) -> str:
    if report.config_only:
        return "This is the recovery that is configured. It is unknown whether it would work."
    if report.site and report.rpo_seconds:
        return f"Objective: RPO {span(report.rpo_seconds)} (backup_rpo_seconds of {report.lost})."
    if report.site:
        return f"No objective is set (backup_rpo_seconds of {report.lost} in hosts.toml)."
    if not report.rpo_seconds and not report.rto_seconds:
        return "No objectives are set (rpo_seconds and rto_seconds in hosts.toml)."
    rpo = span(report.rpo_seconds) if report.rpo_seconds else "not set (rpo_seconds in hosts.toml)"
    rto = span(report.rto_seconds) if report.rto_seconds else "not set (rto_seconds in hosts.toml)"
    return f"Objectives: RPO {rpo}, RTO {rto}."


def _has_restore_tests(report: DrillReport) -> bool:
    return any(guest.restore_test for guest in report.guests)


def _legend(report: DrillReport) -> tuple[str, ...]:
    if report.config_only:
        return ()
    if report.site:
        return _SITE_LEGEND
    return (*_LEGEND, _RESTORE_LEGEND) if _has_restore_tests(report) else _LEGEND


def print_drill(report: DrillReport, console: Console) -> None:
    """Print the objectives, the guests and the findings."""
    if report.site:
        console.print(Text(_site_assumptions(report, report.site)))
    console.print(Text(_objectives(report)))
    if report.guests:
        columns = _columns(report)
        print_rows(columns, [_cells(_row(guest, report), columns) for guest in report.guests], console)
        for line in _legend(report):
            console.print(Text(line, "unseen"))
    else:
        console.print(Text("No guests were found." if report.guests_known else "The guests are unknown.", "unseen"))
    if report.findings:
        console.print()
    print_findings(report.findings, console, if_none="")


def drill_page(report: DrillReport) -> str:
    """Return the drill as an HTML page. Unprotected guests come first."""
    from pvefleet.cli.views.page import page

    order = [style for style, _ in _TOTALS]
    rows = sorted((_row(guest, report) for guest in report.guests), key=lambda row: order.index(row.style))
    counts = Counter(row.style for row in rows)
    totals = [
        (f"{'guest' if counts[style] == 1 else 'guests'} {label}", style, counts[style])
        for style, label in _TOTALS
        if counts[style]
    ]
    texts = {
        "objectives": _objectives(report),
        "legend": _legend(report),
        "columns": [column.name for column in _columns(report)],
    }
    texts["assumptions"] = _site_assumptions(report, report.site) if report.site else _NODE_ASSUMPTIONS
    return page("drill.html", report=report, head=headline(report), rows=rows, totals=totals, **texts)
