"""Print the report of ``ha.what-if``."""

from __future__ import annotations

from collections.abc import Sequence

from rich.console import Console
from rich.text import Text

from pvefleet.cli.views.heading import print_heading, print_report_findings
from pvefleet.cli.views.rows import Cell, Column, print_rows
from pvefleet.core.formatting import compact_size, count
from pvefleet.features.ha.forecast import OutcomeKind
from pvefleet.features.ha.what_if_report import GuestForecast, NodeForecast, WhatIfReport

_NOWHERE = ("-", "unseen")
_ALL_COLUMNS = 1000


def print_what_if(report: WhatIfReport, console: Console) -> None:
    """Print the scenario, the affected guests, and the nodes that would receive them."""
    scenario = [f"{node} fails" for node in report.lost] + [f"{node} is drained" for node in report.drained]
    scenario += [f"new HA rule: {report.rule}"] if report.rule else []
    lines = [("Scenario", Text("; ".join(scenario))), ("Estimate", Text("; ".join(report.estimate)))]
    print_heading(report, lines, console)
    console.print()
    wide = console.width >= _ALL_COLUMNS
    shown = [guest for guest in report.guests if wide or guest.fate is not OutcomeKind.STAYS or guest.why]
    _print_guests(shown, console)
    if others := len(report.guests) - len(shown):
        console.print(Text(f"{count(others, 'other HA resource')} would not move.", "unseen"))
    _print_nodes(report.nodes, console)
    console.print()
    print_report_findings(report, console)


def _print_guests(guests: Sequence[GuestForecast], console: Console) -> None:
    columns = [Column("GUEST"), Column("FROM"), Column("TO"), Column("OUTCOME")]
    rows: list[list[Cell]] = [
        [f"{guest.sid} {guest.name}".rstrip(), guest.source, guest.target or _NOWHERE, _outcome_cell(guest)]
        for guest in guests
    ]
    if rows:
        print_rows(columns, rows, console)


def _outcome_cell(guest: GuestForecast) -> Cell:
    if guest.fate is OutcomeKind.STUCK:
        return f"{'cannot move' if guest.runs else 'stays down'}: {guest.why}", "bad"
    if guest.fate is OutcomeKind.LEFT:
        label = (
            f"{'down' if guest.target is None else 'not moved'} "
            f"({'no HA action' if guest.under_ha else 'non-HA guest'})"
        )
        return f"{label}: {guest.why}" if guest.why else label, "warn" if guest.why else "unseen"
    if guest.fate is OutcomeKind.STAYS:
        return (f"not moved: {guest.why}", "warn") if guest.why else ("not moved", "unseen")
    if guest.unknown:
        return f"unknown: {guest.unknown[0]}", "warn"
    if not guest.runs:
        return "moved, stays stopped", ""
    if guest.fate is OutcomeKind.RECOVERED:
        return "recovered by HA", "good"
    return ("restarted on the target" if guest.sid.startswith("ct:") else "live-migrated"), "good"


def _print_nodes(nodes: Sequence[NodeForecast], console: Console) -> None:
    columns = [
        Column("NODE", shrink_order=1),
        Column("GUESTS NOW", right=True),
        Column("GUESTS AFTER", right=True),
        Column("MEMORY CHANGE", right=True),
        Column("FREE NOW", right=True),
    ]
    rows: list[list[Cell]] = [
        [
            node.name,
            str(node.guests_before),
            str(node.guests_after),
            _memory_change_cell(node),
            ("?", "unseen") if node.free is None else compact_size(node.free),
        ]
        for node in nodes
    ]
    if rows:
        console.print()
        print_rows(columns, rows, console)


def _memory_change_cell(node: NodeForecast) -> Cell:
    delta = node.arriving - node.leaving
    text = f"{'+' if delta >= 0 else '-'}{compact_size(abs(delta))}" if delta else "-"
    return text, "bad" if not node.fits else "" if delta else "unseen"
