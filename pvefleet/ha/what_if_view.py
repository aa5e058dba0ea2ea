"""Print the report of ``ha.what-if``."""

from __future__ import annotations

from collections.abc import Sequence

from rich.console import Console
from rich.text import Text

from pvefleet.core.formatting import compact_size, count
from pvefleet.ha.forecast import Fate
from pvefleet.ha.what_if_report import GuestFate, NodeFate, WhatIfReport
from pvefleet.views.heading import print_heading, print_wrong
from pvefleet.views.rows import Cell, Column, print_rows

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
    shown = [guest for guest in report.guests if wide or guest.fate is not Fate.STAYS]
    _print_guests(shown, console)
    if others := len(report.guests) - len(shown):
        console.print(Text(f"{count(others, 'other HA resource')} would not move.", "unseen"))
    _print_nodes(report.nodes, console)
    console.print()
    print_wrong(report, console)


def _print_guests(guests: Sequence[GuestFate], console: Console) -> None:
    columns = [Column("GUEST"), Column("FROM"), Column("TO"), Column("OUTCOME")]
    rows: list[list[Cell]] = [
        [f"{guest.sid} {guest.name}".rstrip(), guest.source, guest.target or _NOWHERE, _what(guest)] for guest in guests
    ]
    if rows:
        print_rows(columns, rows, console)


def _what(one: GuestFate) -> Cell:
    if one.fate is Fate.STUCK:
        return f"{'cannot move' if one.runs else 'stays down'}: {one.why}", "bad"
    if one.fate is Fate.LEFT:
        label = (
            f"{'down' if one.target is None else 'not moved'} ({'no HA action' if one.under_ha else 'non-HA guest'})"
        )
        return f"{label}: {one.why}" if one.why else label, "warn" if one.why else "unseen"
    if one.fate is Fate.STAYS:
        return "not moved", "unseen"
    if one.unknown:
        return f"unknown: {one.unknown[0]}", "warn"
    if not one.runs:
        return "moved, stays stopped", ""
    if one.fate is Fate.RECOVERED:
        return "recovered by HA", "good"
    return ("restarted on the target" if one.sid.startswith("ct:") else "live-migrated"), "good"


def _print_nodes(nodes: Sequence[NodeFate], console: Console) -> None:
    columns = [
        Column("NODE", gives=1),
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
            _change(node),
            ("?", "unseen") if node.free is None else compact_size(node.free),
        ]
        for node in nodes
    ]
    if rows:
        console.print()
        print_rows(columns, rows, console)


def _change(one: NodeFate) -> Cell:
    delta = one.arriving - one.leaving
    text = f"{'+' if delta >= 0 else '-'}{compact_size(abs(delta))}" if delta else "-"
    return text, "bad" if not one.fits else "" if delta else "unseen"
