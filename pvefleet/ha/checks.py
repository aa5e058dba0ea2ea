"""Pure functions that build the HA reports from facts, and HA's part of the cluster-wide reports."""

from __future__ import annotations

from collections.abc import Sequence
from datetime import UTC, datetime

from pvefleet.cluster.ha_status import (
    FailoverRow,
    HaGroupsReport,
    HaReport,
    HaRulesReport,
    HaServiceRow,
    HaSummary,
    RuleKind,
)
from pvefleet.cluster.ha_view import HaView, ha_view
from pvefleet.cluster.membership import Membership, membership
from pvefleet.cluster.node_health import node_findings
from pvefleet.cluster.quorum import corosync_findings, quorum_findings, quorum_row
from pvefleet.cluster.reach import unread_nodes
from pvefleet.cluster.report_fields import by_severity, common
from pvefleet.core.finding import Finding
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.ha.ha_findings import agent_findings, manager_findings, service_findings
from pvefleet.ha.ha_placement import Judged, judge
from pvefleet.ha.ha_rows import group_rows, manager_row, node_rows, rule_rows, service_rows, summary
from pvefleet.ha.ha_rule_findings import copy_findings, group_findings, rule_findings, source_findings


def ha_report(facts: ClusterFacts) -> HaReport:
    """Return the report of ``ha.status``. Requires the HA section, and HA_HISTORY for the last failover."""
    members = membership(facts)
    view = ha_view(facts, members)
    judged = judge(view)
    services = service_rows(facts, view, judged)
    findings = [*_around(facts, members), *_of_ha(facts, members, view, judged, services)]
    last, journal_nodes = _last_failover(facts)
    return HaReport(
        **common(facts, findings),
        quorum=quorum_row(facts, members),
        summary=summary(view, services),
        manager=manager_row(view),
        last_failover=last,
        failovers_seen=journal_nodes,
        groups=group_rows(judged),
        services=services,
        rules=rule_rows(judged),
        nodes=node_rows(view),
    )


def ha_rules_report(facts: ClusterFacts) -> HaRulesReport:
    """Return the report of ``ha.rules``."""
    members = membership(facts)
    view = ha_view(facts, members)
    judged = judge(view)
    rules = [evaluation for evaluation in judged if evaluation.constraint.kind is not RuleKind.GROUP]
    services = service_rows(facts, view, rules)
    findings = [*_around(facts, members), *_of_rules(facts, members, view, rules)]
    return HaRulesReport(
        **common(facts, findings),
        seen_by=view.speaker,
        rules=rule_rows(judged),
        services=tuple(row for row in services if row.placements),
    )


def ha_groups_report(facts: ClusterFacts) -> HaGroupsReport:
    """Return the report of ``ha.groups``."""
    members = membership(facts)
    view = ha_view(facts, members)
    judged = judge(view)
    groups = [evaluation for evaluation in judged if evaluation.constraint.kind is RuleKind.GROUP]
    services = service_rows(facts, view, groups)
    findings = [*_around(facts, members), *_of_rules(facts, members, view, groups)]
    supports_rules = view.all_know_rules
    return HaGroupsReport(
        **common(facts, findings),
        seen_by=view.speaker,
        migrated=None if view.groups is None or supports_rules is None else supports_rules and not view.groups,
        groups=group_rows(judged),
        services=tuple(row for row in services if row.placements),
    )


def ha_summary(facts: ClusterFacts, members: Membership) -> HaSummary:
    """Return the one-line summary of HA for a cluster-wide report."""
    view = ha_view(facts, members)
    return summary(view, service_rows(facts, view, judge(view)))


def ha_findings(facts: ClusterFacts, members: Membership) -> tuple[Finding, ...]:
    """Return only the findings about HA, for a report that already has those about nodes, quorum and pmxcfs."""
    view = ha_view(facts, members)
    judged = judge(view)
    return by_severity(_of_ha(facts, members, view, judged, service_rows(facts, view, judged)))


def _of_ha(
    facts: ClusterFacts,
    members: Membership,
    view: HaView,
    judged: tuple[Judged, ...],
    services: tuple[HaServiceRow, ...],
) -> list[Finding]:
    subject = facts.cluster or facts.here or "cluster"
    return [
        *manager_findings(view, subject),
        *agent_findings(view),
        *service_findings(view, judged, services, subject),
        *_of_rules(facts, members, view, judged),
    ]


def _of_rules(facts: ClusterFacts, members: Membership, view: HaView, judged: Sequence[Judged]) -> list[Finding]:
    return [
        *rule_findings(view, judged, members),
        *group_findings(view, facts.cluster or facts.here or "cluster"),
        *copy_findings(facts, view),
        *source_findings(facts, view),
    ]


def _around(facts: ClusterFacts, members: Membership) -> list[Finding]:
    """Return the findings about what HA depends on: quorum, unreachable nodes, corosync, pmxcfs, clocks, versions."""
    return [
        *quorum_findings(facts, members),
        *unread_nodes(facts, members),
        *corosync_findings(facts),
        *node_findings(facts),
    ]


def _last_failover(facts: ClusterFacts) -> tuple[FailoverRow | None, tuple[str, ...]]:
    """Return the last failover in any node's journal, and the nodes that were searched. The master can change."""
    aliases = {node.pve_name: node.name for node in facts.nodes}
    failovers_by_node = {
        node.name: node.ha.failovers.value
        for node in facts.responding_nodes
        if node.ha and node.ha.failovers and node.ha.failovers.value is not None
    }
    last = max(
        (failover for failovers in failovers_by_node.values() for failover in failovers),
        key=lambda failover: failover.at,
        default=None,
    )
    if last is None:
        return None, tuple(failovers_by_node)
    at = datetime.fromtimestamp(int(last.at), tz=UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
    row = FailoverRow(at, last.sid, aliases.get(last.source, last.source), aliases.get(last.target, last.target))
    return row, tuple(failovers_by_node)
