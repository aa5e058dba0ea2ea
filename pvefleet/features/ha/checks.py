"""Pure functions that build the HA reports from facts, and HA's part of the cluster-wide reports."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace

from pvefleet.core.finding import Finding
from pvefleet.core.formatting import utc_time
from pvefleet.features.ha.blocked_recovery import blocking_resources
from pvefleet.features.ha.report import FailoverRow, HaGroupsReport, HaReport, HaRulesReport, HaServiceRow, HaSummary
from pvefleet.features.ha.report_rows import group_rows, manager_row, node_rows, rule_rows, service_rows, summarize_ha
from pvefleet.features.ha.rule_compliance import RuleEvaluation, evaluate_rules
from pvefleet.features.ha.rule_findings import group_findings, ha_file_findings, ha_source_findings, rule_findings
from pvefleet.features.ha.status_findings import (
    lrm_findings,
    manager_findings,
    migration_loop_findings,
    resource_findings,
)
from pvefleet.features.ha.suspended_rules import suspended_rule_findings
from pvefleet.features.reporting.fields import CommonFields, common_fields, sort_by_severity
from pvefleet.model.cluster import Cluster
from pvefleet.model.ha.rule_kinds import RuleKind
from pvefleet.model.nodes.health import node_findings
from pvefleet.model.nodes.unreachable import unreachable_node_findings
from pvefleet.model.nodes.write_failures import write_failure_findings
from pvefleet.model.quorum.state import corosync_findings, quorum_findings, quorum_row


def ha_report(cluster: Cluster) -> HaReport:
    """Return the report of ``ha.status``. Requires the HA section, and HA_HISTORY for the last failover."""
    view = cluster.ha
    judged = evaluate_rules(view)
    services = service_rows(cluster, judged)
    findings = [*_underlying_findings(cluster), *_all_ha_findings(cluster, judged, services)]
    last, journal_nodes = _last_failover(cluster)
    return HaReport(
        **common_fields(cluster, findings),
        quorum=quorum_row(cluster, cluster.membership),
        summary=summarize_ha(view, services),
        manager=manager_row(view),
        last_failover=last,
        failovers_seen=journal_nodes,
        groups=tuple(replace(row, comment="") for row in group_rows(judged)),
        services=services,
        rules=tuple(replace(row, comment="") for row in rule_rows(judged)),
        nodes=node_rows(view),
    )


def ha_rules_report(cluster: Cluster) -> HaRulesReport:
    """Return the report of ``ha.rules``."""
    view = cluster.ha
    rules = [evaluation for evaluation in evaluate_rules(view) if evaluation.constraint.kind is not RuleKind.GROUP]
    fields, services = _placement_report(cluster, rules)
    return HaRulesReport(**fields, seen_by=view.source_node, rules=rule_rows(rules), services=services)


def ha_groups_report(cluster: Cluster) -> HaGroupsReport:
    """Return the report of ``ha.groups``."""
    view = cluster.ha
    groups = [evaluation for evaluation in evaluate_rules(view) if evaluation.constraint.kind is RuleKind.GROUP]
    fields, services = _placement_report(cluster, groups)
    migrated = (view.all_support_rules and not view.groups.value) if view.groups.is_read else None
    return HaGroupsReport(
        **fields, seen_by=view.source_node, migrated=migrated, groups=group_rows(groups), services=services
    )


def _placement_report(
    cluster: Cluster, judged: Sequence[RuleEvaluation]
) -> tuple[CommonFields, tuple[HaServiceRow, ...]]:
    """Return the common fields of a report on these rules or groups, and the resources to which they apply."""
    services = tuple(row for row in service_rows(cluster, judged) if row.placements)
    findings = [*_underlying_findings(cluster), *_rule_and_file_findings(cluster, judged)]
    return common_fields(cluster, findings), services


def ha_summary(cluster: Cluster) -> HaSummary:
    """Return the one-line summary of HA for a cluster-wide report."""
    return summarize_ha(cluster.ha, service_rows(cluster, evaluate_rules(cluster.ha)))


def ha_findings(cluster: Cluster) -> tuple[Finding, ...]:
    """Return only the findings about HA, for a report that already has those about nodes, quorum and pmxcfs."""
    judged = evaluate_rules(cluster.ha)
    return sort_by_severity(_all_ha_findings(cluster, judged, service_rows(cluster, judged)))


def _all_ha_findings(
    cluster: Cluster, judged: Sequence[RuleEvaluation], services: Sequence[HaServiceRow]
) -> Iterator[Finding]:
    yield from manager_findings(cluster)
    yield from lrm_findings(cluster, cluster.ha)
    yield from resource_findings(cluster, judged, services)
    yield from migration_loop_findings(cluster)
    yield from _rule_and_file_findings(cluster, judged)


def _rule_and_file_findings(cluster: Cluster, judged: Sequence[RuleEvaluation]) -> Iterator[Finding]:
    yield from rule_findings(cluster.ha, judged, cluster.membership)
    yield from suspended_rule_findings(cluster)
    yield from group_findings(cluster.ha, cluster.subject)
    yield from ha_file_findings(cluster)
    yield from ha_source_findings(cluster)


def _underlying_findings(cluster: Cluster) -> Iterator[Finding]:
    """Yield the findings about what HA depends on: quorum, unreachable nodes, corosync, pmxcfs, clocks, versions."""
    yield from quorum_findings(cluster, cluster.membership)
    yield from unreachable_node_findings(cluster, cluster.membership)
    yield from corosync_findings(cluster)
    yield from node_findings(cluster)
    yield from write_failure_findings(cluster)


def _last_failover(cluster: Cluster) -> tuple[FailoverRow | None, tuple[str, ...]]:
    """Return the last failover in any node's journal, and the nodes that were searched. The master can change."""
    names, failovers_by_node = cluster.names, cluster.ha_failovers
    # The CRM logs a recovery before the attempt, which fails for a blocking resource.
    blocking = blocking_resources(cluster.ha)
    last = max(
        (entry for failovers in failovers_by_node.values() for entry in failovers if entry.sid not in blocking),
        key=lambda failover: failover.at,
        default=None,
    )
    if last is None:
        # Only the latest entries are read, so failed attempts can hide an earlier failover.
        return None, () if any(failovers_by_node.values()) else tuple(failovers_by_node)
    at = utc_time(int(last.at))
    row = FailoverRow(at, last.sid, names.in_inventory(last.source), names.in_inventory(last.target))
    return row, tuple(failovers_by_node)
