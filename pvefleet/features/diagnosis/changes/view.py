"""Print the report of ``cluster.changes`` as text."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from datetime import datetime

from rich.console import Console
from rich.text import Text

from pvefleet.cli.views.console import print_labeled, shows_all_columns
from pvefleet.cli.views.findings import print_findings
from pvefleet.cli.views.heading import print_heading
from pvefleet.core.formatting import count, listed
from pvefleet.core.grouping import grouped
from pvefleet.facts.changes.items import ItemKind
from pvefleet.features.diagnosis.changes.report import DEFAULT_DAYS, ChangesReport
from pvefleet.features.diagnosis.changes.rows import ChangeRow, DifferenceRow

_MAX_ENTRIES, _MAX_BRIEF_ENTRIES, _MAX_LINES = 12, 6, 8
_BRIEF_ENTRIES_WITH_LINES = 2
_MAX_PACKAGES = 3
_LINE_STYLES = {"-": "bad", "+": "good"}


@dataclass(frozen=True, slots=True)
class _Entry:
    """One or more rows as they are printed. *lead* is the time of a change, or the node of a difference."""

    lead: str
    text: str
    lines: tuple[str, ...] = ()
    command: str = ""


def print_changes(report: ChangesReport, console: Console) -> None:
    """Print the changes, the differences and what is unknown. Without ``--wide``, long lists are shortened."""
    healthy = f"last seen {report.healthy_at}" if report.healthy_at else "unknown: no agent has seen a healthy cluster"
    lines = [("Healthy", Text(healthy))] if report.history else []
    if report.history and report.status_problems:
        lines.append(("Now", Text(f"cluster.status reports {count(report.status_problems, 'problem')}", "warn")))
    print_heading(report, lines, console)
    if report.history:
        wide = shows_all_columns(console)
        is_shortened = _print_periods(report, console)
        if report.differences:
            title = "Differences between nodes (- the others, + this node)"
            is_shortened |= _print_section(title, _difference_entries(report.differences, wide=wide), console)
            is_shortened |= _has_many_packages(report.differences)
        if is_shortened and not wide:
            console.print(Text("--wide shows everything.", "unseen"))
    if report.limits:
        console.print()
        console.print(Text("Unknown", "title"))
    for limit in report.limits:
        print_labeled("  ", "", Text(limit, "unseen"), console)
    if report.findings:
        console.print()
        print_findings(report.findings, console, if_none="")


def _print_periods(report: ChangesReport, console: Console) -> bool:
    """Print the changes, and return whether something was left out."""
    wide = shows_all_columns(console)
    rows = [row for row in report.changes if wide or not row.is_routine]
    if report.healthy_at and report.is_default_period:
        recent = [row for row in rows if row.is_after_healthy]
        is_shortened = _print_section("Changed since then", _change_entries(recent, wide=wide), console)
        earlier = _change_entries([row for row in rows if not row.is_after_healthy], wide=wide)
        is_shortened |= _print_section(f"Changed in the {DEFAULT_DAYS} days before", earlier, console, is_brief=True)
    else:
        is_shortened = _print_section(f"Changed since {report.since}", _change_entries(rows, wide=wide), console)
    if routine := [row for row in report.changes if row.is_routine and not wide]:
        guests = len({row.name for row in routine if row.item_kind is ItemKind.GUEST})
        files = len({row.name for row in routine}) - guests
        counts = (count(number, noun) for number, noun in ((guests, "guest configuration"), (files, "file")) if number)
        text = f"Written by backups, migrations or other routine work: {' and '.join(counts)}."
        print_labeled("  ", "", Text(text, "unseen"), console)
    return is_shortened or bool(routine) or _has_many_packages(rows)


def _print_section(title: str, entries: Sequence[_Entry], console: Console, *, is_brief: bool = False) -> bool:
    """Print *entries*, and return whether something was left out."""
    wide = shows_all_columns(console)
    console.print()
    console.print(Text.assemble((title, "title"), "" if entries else ": nothing found"))
    shown = entries if wide else entries[: _MAX_BRIEF_ENTRIES if is_brief else _MAX_ENTRIES]
    is_shortened = len(shown) < len(entries)
    for position, entry in enumerate(shown):
        print_labeled(f"  {entry.lead}  ", "", Text(entry.text), console)
        limit = 0 if is_brief and position >= _BRIEF_ENTRIES_WITH_LINES else _MAX_LINES
        lines = entry.lines if wide else entry.lines[:limit]
        for line in lines:
            text = Text(line[1:], _LINE_STYLES.get(line[0], "unseen"))
            console.print(Text.assemble(f"      {line[0]} ", text), soft_wrap=wide, overflow="fold")
        if 0 < len(lines) < len(entry.lines):
            console.print(Text(f"      and {count(len(entry.lines) - len(lines), 'more line')}", "unseen"))
        if entry.command and (limit or wide):
            console.print(Text(f"      to inspect it: {entry.command}", "unseen"), soft_wrap=True)
        is_shortened |= len(lines) < len(entry.lines) or bool(entry.command and not limit)
    if len(shown) < len(entries):
        console.print(Text(f"  and {len(entries) - len(shown)} more", "unseen"))
    return is_shortened


def _has_many_packages(rows: Iterable[ChangeRow | DifferenceRow]) -> bool:
    return len({row.name for row in rows if row.item_kind is ItemKind.PACKAGE}) > _MAX_PACKAGES


def _change_entries(rows: Sequence[ChangeRow], *, wide: bool) -> list[_Entry]:
    """Return an entry for each change. Unless *wide*, a day's equal changes and a day's many packages share one."""
    if wide:
        return [_change_entry([row]) for row in rows]
    packages = grouped((_day(row), row) for row in rows if row.item_kind is ItemKind.PACKAGE)
    upgrade_days = {day for day, upgraded in packages.items() if _has_many_packages(upgraded)}
    groups: dict[object, list[ChangeRow]] = {}
    for row in rows:
        is_upgrade = row.item_kind is ItemKind.PACKAGE and _day(row) in upgrade_days
        groups.setdefault((_day(row), is_upgrade or (row.item, row.summary, row.lines, row.user)), []).append(row)
    return [_change_entry(group) for group in groups.values()]


def _short_time(local_time: str, layout: str = "%b %d %H:%M") -> str:
    """Format a time of the report, which has already been converted to the local zone."""
    return datetime.fromisoformat(local_time[:19]).strftime(layout)


def _day(row: ChangeRow) -> str:
    return _short_time(row.latest, "%F")


def _change_entry(rows: Sequence[ChangeRow]) -> _Entry:
    newest, nodes = rows[0], sorted({row.node for row in rows if row.node})
    at, earliest = _short_time(newest.latest), _short_time(newest.earliest)
    where = f" on {listed(nodes)}" if nodes else ""
    if _has_many_packages(rows):
        return replace(_package_entry(rows, where), lead=at)
    notes = [f"by {newest.user}, {newest.action}"] if newest.user else []
    notes += [f"at some time since {earliest}"] if earliest != at else []
    first = _short_time(min(row.latest for row in rows))
    notes += [f"first at {first}"] if first != at else []
    text = f"{newest.item}{where}: {newest.summary}{''.join(f' ({note})' for note in notes)}"
    return _Entry(at, text, newest.lines, newest.command)


def _package_entry(rows: Sequence[ChangeRow | DifferenceRow], where: str) -> _Entry:
    """Return one entry for many packages. Those of Proxmox VE come first, because the list may be shortened."""
    ordered = sorted(rows, key=lambda row: ("pve" not in row.name and "proxmox" not in row.name, row.name))
    lines = tuple(dict.fromkeys(f" {row.name}: {row.summary}" for row in ordered))
    return _Entry("", f"{count(len({row.name for row in rows}), 'package')}{where}", lines)


def _difference_entries(rows: Sequence[DifferenceRow], *, wide: bool) -> list[_Entry]:
    entries = []
    for node in dict.fromkeys(row.node for row in rows):
        own = [row for row in rows if row.node == node]
        if not wide and _has_many_packages(own):
            packages = [row for row in own if row.item_kind is ItemKind.PACKAGE]
            entries.append(replace(_package_entry(packages, ""), lead=node))
            own = [row for row in own if row.item_kind is not ItemKind.PACKAGE]
        entries += [_Entry(node, f"{row.item}: {row.summary}", row.lines, row.command) for row in own]
    return entries
