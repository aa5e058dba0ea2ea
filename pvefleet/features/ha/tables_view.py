"""The tables of HA resources, rules, groups and nodes."""

from __future__ import annotations

from collections.abc import Sequence

from rich.console import Console

from pvefleet.cli.views.rows import Cell, Column, print_rows
from pvefleet.core.formatting import span
from pvefleet.features.ha.report import Compliance, HaGroupRow, HaNodeRow, HaRuleRow, HaServiceRow, Maintenance
from pvefleet.model.ha.rule_kinds import NodePriority, RuleKind

COMPLIANCE_STYLE = {
    Compliance.SATISFIED: "good",
    Compliance.BEST_EFFORT: "warn",
    Compliance.VIOLATED: "bad",
    Compliance.IGNORED: "warn",
}
STATE_STYLE = {
    "started": "good",
    "error": "bad",
    "recovery": "bad",
    "fence": "bad",
    "not found": "bad",
    "?": "unseen",
    "stopped": "",
    "disabled": "unseen",
    "ignored": "unseen",
}
_UNKNOWN = ("?", "unseen")
_NOTHING = ("-", "unseen")


def compliance_label(verdict: Compliance) -> str:
    """Return the display label for a verdict."""
    return verdict.value.replace("-", " ")


def state_label(state: str) -> str:
    """Return the display label for the state of a CRM or LRM. JSON keeps the released value ``silent``."""
    return "unresponsive" if state == "silent" else state


def format_age(seconds: float) -> str:
    """Format an age as "... ago", or as "... in the future" if it is negative."""
    return f"{span(seconds)} ago" if seconds >= 0 else f"{span(-seconds)} in the future"


def print_services(services: Sequence[HaServiceRow], console: Console) -> None:
    """Print one line per resource. On a narrow terminal, the less important columns are dropped first."""
    columns = [
        Column("RESOURCE"),
        Column("STATE"),
        Column("NODE"),
        Column("REQUESTED", shrink_order=2, hide_if_cut=True),
        Column("PLACEMENT", shrink_order=1, hide_if_cut=True),
        Column("RULES", shrink_order=3, free_text=True),
        Column("MAX RESTART", right=True, shrink_order=5, hide_if_cut=True),
        Column("MAX RELOCATE", right=True, shrink_order=5, hide_if_cut=True),
        Column("FAILBACK", shrink_order=6, hide_if_cut=True),
    ]
    rows: list[list[Cell]] = [
        [
            row.sid,
            (row.state, STATE_STYLE.get(row.state, "warn")),
            _node_cell(row),
            row.requested or _NOTHING,
            _verdict(row.verdict),
            ", ".join(placement.name for placement in row.placements) or _NOTHING,
            _number(row.max_restart, _NOTHING),
            _number(row.max_relocate, _NOTHING),
            _yes_or_no(row.failback),
        ]
        for row in services
    ]
    print_rows(columns, rows, console)


def print_rules(rules: Sequence[HaRuleRow], console: Console) -> None:
    """Print one line per rule, with its definition and whether it is satisfied."""
    columns = [
        Column("RULE"),
        Column("DEFINITION"),
        Column("PLACEMENT"),
        Column("TYPE", shrink_order=2, hide_if_cut=True),
        Column("COMMENT", shrink_order=1, free_text=True),
    ]
    rows: list[list[Cell]] = [
        [row.name, _rule_definition(row), _verdict(row.verdict), row.type, row.comment] for row in rules
    ]
    print_rows(columns, rows, console)


def print_groups(groups: Sequence[HaGroupRow], console: Console) -> None:
    """Print one line per group."""
    columns = [
        Column("GROUP"),
        Column("NODES"),
        Column("RESTRICTED", shrink_order=1, hide_if_cut=True),
        Column("FAILBACK", shrink_order=2, hide_if_cut=True),
        Column("RESOURCES", right=True),
        Column("PLACEMENT"),
        Column("COMMENT", shrink_order=3, free_text=True),
    ]
    rows: list[list[Cell]] = [
        [
            row.name,
            _nodes(row.nodes),
            _yes_or_no(row.restricted),
            _yes_or_no(not row.nofailback),
            str(len(row.resources)),
            _verdict(row.verdict),
            row.comment,
        ]
        for row in groups
    ]
    print_rows(columns, rows, console)


def print_placements(services: Sequence[HaServiceRow], console: Console, *, heading: str) -> None:
    """Print one line for each resource and each rule or group that applies to it. *heading* titles the rule column."""
    columns = [
        Column("RESOURCE"),
        Column("NODE"),
        Column(heading),
        Column("PLACEMENT"),
        Column("REASON", shrink_order=1, below=True),
    ]
    rows: list[list[Cell]] = [
        [row.sid, _node_cell(row), placement.name, _verdict(placement.verdict), (placement.reason, "unseen")]
        for row in services
        for placement in row.placements
    ]
    print_rows(columns, rows, console)


def print_nodes(nodes: Sequence[HaNodeRow], console: Console) -> None:
    """Print one line per node, with its state according to the CRM, its LRM and its watchdog."""
    columns = [
        Column("NODE"),
        Column("STATUS"),
        Column("LRM"),
        Column("UPDATED", shrink_order=4, hide_if_cut=True),
        Column("MAINTENANCE", shrink_order=3, hide_if_cut=True),
        Column("RESOURCES", right=True, shrink_order=2, hide_if_cut=True),
        Column("WATCHDOG", shrink_order=1, hide_if_cut=True),
        Column("DRIVER", shrink_order=6, free_text=True),
        Column("SERVICES", shrink_order=5, free_text=True),
    ]
    rows: list[list[Cell]] = [
        [
            row.name,
            _state(row),
            (state_label(row.agent), _lrm_style(row.agent)) if row.agent else _UNKNOWN,
            _UNKNOWN if row.agent_age_seconds is None else format_age(row.agent_age_seconds),
            _maintenance(row.maintenance),
            _number(row.services, _UNKNOWN),
            _watchdog(row.watchdog_armed),
            _UNKNOWN if row.watchdog_driver is None else row.watchdog_driver or "none",
            _daemons(row),
        ]
        for row in nodes
    ]
    print_rows(columns, rows, console)


def _state(row: HaNodeRow) -> Cell:
    if row.state is None:
        return _UNKNOWN if row.services is None else _NOTHING
    return row.state, "good" if row.state == "online" else "warn"


def _node_cell(row: HaServiceRow) -> Cell:
    if row.node is None:
        return _NOTHING
    if row.target is None:
        return row.node
    duration = f" for {span(row.moving_seconds)}" if row.moving_seconds is not None else ""
    return f"{row.node} -> {row.target}{duration}"


def _verdict(verdict: Compliance | None) -> Cell:
    if verdict is None:
        return _NOTHING
    if verdict is Compliance.UNKNOWN:
        return _UNKNOWN
    return compliance_label(verdict), COMPLIANCE_STYLE.get(verdict, "unseen")


def _number(value: int | None, fallback: Cell) -> Cell:
    return fallback if value is None else str(value)


def _yes_or_no(value: bool | None) -> Cell:
    return _NOTHING if value is None else ("yes" if value else "no")


def _rule_definition(row: HaRuleRow) -> str:
    guests = " ".join(row.resources)
    if row.kind is RuleKind.NODE_AFFINITY:
        strict, loose = (
            ("never on", "preferably not on") if row.affinity == "negative" else ("only on", "preferably on")
        )
        relation = strict if row.strict else loose
        return f"{guests} {relation} {_nodes(row.nodes)}"
    if row.kind is RuleKind.RESOURCE_AFFINITY:
        relations = {"positive": "together", "negative": "apart"}
        return f"{guests} {relations.get(row.affinity or '', row.affinity or '?')}"
    return f"{guests} ({row.type})"


def _nodes(nodes: Sequence[NodePriority]) -> str:
    return " ".join(f"{entry.node}:{entry.priority}" if entry.priority else entry.node for entry in nodes)


def _lrm_style(state: str) -> str:
    return {"active": "good", "idle": "good"}.get(state, "bad" if state in ("silent", "lost_agent_lock") else "warn")


def _maintenance(state: Maintenance | None) -> Cell:
    if state is None:
        return _UNKNOWN
    return state.value, "" if state is Maintenance.NO else "warn"


def _watchdog(armed: bool | None) -> Cell:
    if armed is None:
        return _UNKNOWN
    return ("armed", "good") if armed else "released"


def _daemons(row: HaNodeRow) -> Cell:
    states = {"watchdog-mux": row.watchdog_mux, "crm": row.crm, "lrm": row.lrm}
    if None in states.values():
        return _UNKNOWN
    down = [f"{name} {state}" for name, state in states.items() if state != "active"]
    return (", ".join(down), "bad") if down else ("active", "good")
