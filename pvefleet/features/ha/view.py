"""Text output of ``ha.status``, ``ha.rules`` and ``ha.groups``, and the one-line summary of HA."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence

from rich.console import Console
from rich.text import Text

from pvefleet.cli.views.heading import print_heading, print_report_findings, quorum_lines
from pvefleet.core.formatting import count
from pvefleet.core.program import PROGRAM
from pvefleet.features.ha.report import (
    Compliance,
    HaGroupRow,
    HaGroupsReport,
    HaReport,
    HaRuleRow,
    HaRulesReport,
    HaState,
    HaSummary,
    ManagerState,
)
from pvefleet.features.ha.tables_view import (
    COMPLIANCE_STYLE,
    STATE_STYLE,
    compliance_label,
    format_age,
    print_groups,
    print_nodes,
    print_placements,
    print_rules,
    print_services,
    state_label,
)

_HA_STYLE = {
    HaState.ARMED: "good",
    HaState.DISARMING: "bad",
    HaState.DISARMED: "bad",
    HaState.UNKNOWN: "bad",
}
_HA_LABEL = {
    HaState.NEVER_USED: "never used",
    HaState.IDLE: "idle (no HA resources)",
    HaState.DISARMED: "DISARMED",
    HaState.DISARMING: "DISARMING",
    HaState.UNKNOWN: "unknown (could not be read on any node)",
}
_MANAGER_STYLE = {ManagerState.ACTIVE: "good", ManagerState.SILENT: "bad", ManagerState.UNKNOWN: "unseen"}
_MAX_STATES = 4
_MAX_REASONS = 8


def print_ha(report: HaReport, console: Console) -> None:
    """Print the HA dashboard: the overall state, groups, resources, rules, nodes and findings."""
    _print_head(report, console)
    if report.groups:
        console.print()
        print_groups(report.groups, console)
    if report.services:
        console.print()
        print_services(report.services, console)
    elif report.summary.services:
        console.print()
        console.print("None of the selected guests is an HA resource.")
    if report.rules:
        console.print()
        print_rules(report.rules, console)
    _print_reasons([*report.groups, *report.rules], console)
    console.print()
    print_nodes(report.nodes, console)
    console.print()
    print_report_findings(report, console)


def print_ha_rules(report: HaRulesReport, console: Console) -> None:
    """Print the rules, then every resource to which a rule applies."""
    if report.rules:
        print_rules(report.rules, console)
        console.print()
        print_placements(report.services, console, heading="RULE")
    else:
        console.print("There are no HA rules." if report.seen_by else "The HA rules could not be read on any node.")
    console.print()
    print_report_findings(report, console)


def print_ha_groups(report: HaGroupsReport, console: Console) -> None:
    """Print the groups, then every resource that is in a group."""
    if report.groups:
        print_groups(report.groups, console)
        console.print()
        print_placements(report.services, console, heading="GROUP")
    elif not report.seen_by:
        console.print("The HA groups could not be read on any node.")
    elif report.migrated:
        console.print(f"There are no HA groups. Proxmox VE 9 uses HA rules instead: {PROGRAM} ha.rules")
    else:
        console.print("There are no HA groups.")
    console.print()
    print_report_findings(report, console)


def ha_summary_text(summary: HaSummary) -> Text:
    """Return the one-line summary of HA: its state, the master, the resources by state, and rule violations."""
    text = _state(summary)
    if summary.state in (HaState.UNKNOWN, HaState.NEVER_USED, HaState.IDLE):
        return text
    text.append(", master ")
    text.append_text(_manager(summary.manager, summary.manager_state, summary.manager_age_seconds))
    text.append(", ")
    text.append_text(_counts(summary, count(summary.services or 0, "resource")))
    if summary.violated:
        text.append(", ")
        text.append(f"{summary.violated} violating a rule", "bad")
    return text


def _print_reasons(rows: Sequence[HaGroupRow | HaRuleRow], console: Console) -> None:
    """Print the reasons for best-effort and unknown verdicts. Violated and dropped rules are reported as findings."""
    unsure = [row for row in rows if row.verdict in (Compliance.BEST_EFFORT, Compliance.UNKNOWN)]
    lines = [f"{row.name}: {reason}" for row in unsure for reason in row.reasons]
    if len(lines) > _MAX_REASONS:
        lines[_MAX_REASONS:] = [f"and {len(lines) - _MAX_REASONS} more; see ha.rules and ha.groups"]
    for line in lines:
        console.print(Text(line, "unseen"))


def _print_head(report: HaReport, console: Console) -> None:
    summary, manager = report.summary, report.manager
    lines = [
        *quorum_lines(report.quorum),
        ("HA", _state(summary)),
        ("CRM master", _manager(manager.node, manager.state, manager.age_seconds)),
        ("Resources", _counts(summary, str(summary.services))),
    ]
    verdicts = Counter(row.verdict for row in report.services if row.verdict)
    if verdicts:
        lines.append(("Placement", _verdicts(verdicts)))
    if manager.commands_waiting:
        lines.append(("CRM queue", Text(f"{count(manager.commands_waiting, 'command')} not processed yet", "warn")))
    lines.append(("Last failover", _failover(report)))
    if manager.shutdown_policy:
        lines.append(("Options", Text(f"shutdown policy: {manager.shutdown_policy}; scheduler: {manager.scheduling}")))
    files = f"; HA status from {manager.seen_by}" if manager.seen_by else ""
    print_heading(report, lines, console, read=files)


def _state(summary: HaSummary) -> Text:
    mode = f" (resource mode: {summary.disarm_mode})" if summary.disarm_mode else ""
    return Text(_HA_LABEL.get(summary.state, summary.state.value) + mode, _HA_STYLE.get(summary.state, ""))


def _manager(node: str | None, state: ManagerState, seconds: float | None) -> Text:
    if state is ManagerState.UNKNOWN:
        return Text("unknown", "unseen")
    if node is None or seconds is None:
        return Text("none", "unseen")
    label = (state_label(state.value), _MANAGER_STYLE.get(state, ""))
    return Text.assemble(f"{node} (", label, f", {format_age(seconds)})")


def _counts(summary: HaSummary, total: str) -> Text:
    if summary.services is None:
        return Text("unknown", "unseen")
    text = Text(total)
    for index, entry in enumerate(summary.states[:_MAX_STATES]):
        text.append(": " if index == 0 else ", ")
        text.append(f"{entry.count} {entry.state}", STATE_STYLE.get(entry.state, "warn"))
    rest = sum(entry.count for entry in summary.states[_MAX_STATES:])
    if rest:
        text.append(f", {rest} other")
    return text


def _verdicts(verdicts: Counter[Compliance]) -> Text:
    parts = [
        Text(f"{verdicts[verdict]} {compliance_label(verdict)}", COMPLIANCE_STYLE.get(verdict, "unseen"))
        for verdict in Compliance
        if verdicts[verdict]
    ]
    return Text(", ").join(parts)


def _failover(report: HaReport) -> Text:
    last = report.last_failover
    if last:
        return Text(f"{last.sid} {last.source} -> {last.target}, {last.at}")
    if not report.failovers_seen:
        return Text("unknown", "unseen")
    return Text("none in the last 30 days (CRM logs of " + ", ".join(report.failovers_seen) + ")", "unseen")
