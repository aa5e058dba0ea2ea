"""Choose the finding whose fix comes next: a finding that has a cause goes before one that only reports a symptom."""

from __future__ import annotations

from collections.abc import Sequence

from pvefleet.core.finding import Finding, Severity
from pvefleet.core.findings import guests, ha, held_guests, jobs, links, node, quorum, replication
from pvefleet.core.findings.catalogue import kind_by_code
from pvefleet.model.replicas.unreplicated import begins_with_protection

_SYMPTOMS = frozenset(
    {
        *(quorum.CLUSTER_PARTITIONED, quorum.RING_IDS_DIFFER, links.LINK_FLAPPED, links.RETRANSMITS),
        *(ha.NO_CRM_MASTER, ha.CRM_COMMANDS_NOT_PROCESSED, ha.HA_GUESTS_FROZEN, ha.HA_FAILOVER_IN_PROGRESS),
        *(ha.HA_MIGRATION_TOO_LONG, ha.RULE_VIOLATED, ha.IN_MAINTENANCE, ha.HA_DISARMED, guests.HA_GUEST_NOT_RUNNING),
        *(replication.REPLICATION_FAILED, replication.REPLICATION_KEEPS_FAILING, replication.REPLICATION_OVERDUE),
        *(replication.REPLICA_OLDER_THAN_RPO, replication.REPLICA_OLDER_THAN_TWICE_RPO, replication.NO_REPLICA_YET),
    }
)
"""The generic fix of these kinds repairs no fault. It reads a log, waits, retries, or ends an intended state."""

_CRITICAL_HA_PREFIX = "HAV-E-"
_IMMINENT_LOSSES = frozenset({guests.IMPORT_PENDING, jobs.REPLICATION_OVERWRITES_DATA})
"""Proxmox VE destroys this data by itself, at any moment."""
_ALREADY_DIVERGING = frozenset({quorum.SPLIT_BRAIN, guests.RUNS_ON_SEVERAL_NODES})
"""These faults are damaging data already, so nothing goes before them."""


def _protects_data(finding: Finding) -> bool:
    if finding.code == replication.GUEST_NOT_AT_JOB_SOURCE:
        # This also follows a failover for a minute. A job that does endanger data has another finding as well.
        return False
    return finding.code in _IMMINENT_LOSSES or begins_with_protection(finding.advice)


def is_symptom(finding: Finding) -> bool:
    """Check that *finding* names no cause. A check that knows the cause replaces the generic fix of the kind."""
    return finding.code in _SYMPTOMS and kind_by_code(finding.code).has_generic_fix(finding)


def _first_task(finding: Finding) -> str:
    return next((step.task for step in finding.advice if step.command), "")


def _is_dead_node_with(finding: Finding, task: str) -> bool:
    """Check that *finding* is about a dead node, and that its fix begins with the report *task*."""
    return finding.code == node.NODE_DOWN and _first_task(finding) == task


def causes_first(findings: Sequence[Finding]) -> list[Finding]:
    """Return *findings* in the order in which their fixes are advised. Notes ask for no action, so they come last.

    A fix that protects data comes first, because any other fix may be refused or may take long.
    A symptom gives way to a finding with a cause that has the same severity or the same subject.
    A dead node that is left to HA gives way to a critical HA finding, which says why its guests are still down.
    A dead node that only awaits its repair gives way to a salvage on another node, which lets replication continue.
    The steps that are done are left out.
    """
    problems = [finding for finding in findings if finding.severity is not Severity.INFO]
    is_ha_stuck = any(finding.code.startswith(_CRITICAL_HA_PREFIX) for finding in problems)
    left_to_ha = [finding for finding in problems if is_ha_stuck and _is_dead_node_with(finding, "ha.status")]
    causes = [finding for finding in problems if not is_symptom(finding) and finding not in left_to_ha]
    severities, subjects = {cause.severity for cause in causes}, {cause.subject for cause in causes}
    # A held guest may wait for a decision, which must not keep another guest off.
    has_start = any(finding.code == held_guests.START_OWED for finding in problems)
    of_holds = {finding.advice for finding in problems if has_start and finding.code == held_guests.GUESTS_HELD}
    can_salvage = any(_first_task(finding) == "guest.salvage" for finding in problems)
    is_diverging = any(finding.code in _ALREADY_DIVERGING for finding in problems)

    def position(finding: Finding) -> int:
        if finding.severity is Severity.INFO:
            return 3
        if _protects_data(finding) and not is_diverging:
            return -1
        if finding in left_to_ha:
            return 2
        if finding.advice in of_holds or (can_salvage and _is_dead_node_with(finding, "node.why")):
            return 1
        return int(is_symptom(finding) and (finding.severity in severities or finding.subject in subjects))

    return [_remaining(finding) for finding in sorted(findings, key=position)]


def _remaining(finding: Finding) -> Finding:
    if not finding.done:
        return finding
    return finding.with_advice(step for step in finding.advice if step not in finding.done)
