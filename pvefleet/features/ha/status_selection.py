"""Limit the report of ``ha.status`` to the guests that a selector matches."""

from __future__ import annotations

from dataclasses import replace

from pvefleet.core.finding import Finding
from pvefleet.features.guests.findings import uncertain_match_findings
from pvefleet.features.guests.listing import selector_scope
from pvefleet.features.guests.selector import Selector, select
from pvefleet.features.ha.report import HaReport
from pvefleet.features.reporting.fields import common_fields
from pvefleet.model.cluster import Cluster


def limit_to_guests(report: HaReport, cluster: Cluster, selector: Selector) -> HaReport:
    """Return *report* without the resources, rules, groups and findings that concern only other guests.

    The summary, the nodes and the findings about HA as a whole remain, because every resource depends on them.
    """
    inventory = cluster.guest_inventory
    # If no node returned a guest list, the selector is not at fault. The findings explain the empty result.
    if not inventory.known and not inventory.guests:
        return report
    selection = select(selector, selector_scope(cluster, inventory))
    vmids = frozenset(selection.vmids)
    services = tuple(row for row in report.services if row.vmid in vmids)
    sids = {row.sid for row in services}
    others = {name for row in report.services if row.sid not in sids for name in (row.sid, str(row.vmid))}
    rules = tuple(rule for rule in report.rules if sids.intersection(rule.resources))
    groups = tuple(group for group in report.groups if sids.intersection(group.resources))

    def concerns_only_others(finding: Finding) -> bool:
        return others.issuperset(finding.affected or (finding.subject,))

    findings = [finding for finding in report.findings if not concerns_only_others(finding)]
    findings += uncertain_match_findings(cluster, selection)
    fields = common_fields(cluster, findings, timeouts_reported=True)
    return replace(report, services=services, rules=rules, groups=groups, **fields)
