"""Choose the last line of a report, a plan or a run. Operators run that line without reading the rest.

A rule about which fix comes first, or about what the last line must never be, belongs here.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from pvefleet.core.advice import Ending, Fix, NextStepKind, next_steps, remark, with_safe_end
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

_MAX_HOSTS = 32
"""The maximum number of names in a command, which is the size of the largest cluster."""
_CRITICAL_HA_PREFIX = "HAV-E-"
_RESCUE_TASKS = frozenset({"guest.failover", "guest.restore", "guest.salvage", "guest.start", "guest.unlock"})
_IMMINENT_LOSSES = frozenset({guests.IMPORT_PENDING, jobs.REPLICATION_OVERWRITES_DATA})
"""Proxmox VE destroys this data by itself, at any moment."""
_ALREADY_DIVERGING = frozenset({quorum.SPLIT_BRAIN, guests.RUNS_ON_SEVERAL_NODES})
"""These faults are damaging data already, so nothing goes before them."""


def last_line(
    findings: Sequence[Finding] = (),
    offered: Mapping[Ending, Fix] | None = None,
    *,
    is_refusal: bool = False,
    hazards: Sequence[Finding] = (),
    shown_by: str = "",
) -> Fix:
    """Return the steps that end a screen: the start of the most urgent fix. The last step never accepts a risk.

    Args:
        offered: the candidates besides the fixes of *findings*, by their reasons.
        is_refusal: whether *findings* block a change. A risk that could be accepted then comes last.
        hazards: the findings about the offline nodes of a rescue whose return would overwrite data. That data is
            protected last, which is first for an operator who runs only the last line.
        shown_by: the task of the report that the line ends. Opening that report again would add nothing.
    """
    ordered = _by_urgency([_without_report(finding, shown_by) for finding in findings] if shown_by else findings)
    if is_refusal:
        ordered.sort(key=lambda finding: finding.acceptable)
    candidates = dict(offered or {})
    if first := next((finding for finding in ordered if _start_of_fix(finding, finding.advice)), None):
        candidates[Ending.FINDING] = _start_of_fix(first, _fix_for_all_alike(first, ordered))
    reason, steps = min(candidates.items(), default=(Ending.DEFAULT, ()))
    if reason < Ending.FINDING and steps and steps[-1].is_suggestion:
        # The command's own refusal shows the risk, which a run's other advice says how to accept.
        steps = (*steps[:-1], steps[-1].map_call(lambda call: call.without("--accept")))
    protection = next_steps(hazards[0].advice) if hazards else ()
    if begins_with_protection(protection):
        steps = (*steps, *protection)
    elif protection:
        # Only a running job is left, which no command ends.
        steps = (remark(protection[0].text), *steps)
    return with_safe_end(steps)


def _without_report(finding: Finding, task: str) -> Finding:
    first = next((step for step in finding.advice if step.kind is not NextStepKind.REMARK), None)
    if first is None or first.condition or first.arguments != (task,):
        return finding
    return finding.with_advice(step for step in finding.advice if step is not first)


def _start_of_fix(finding: Finding, fix: Fix) -> Fix:
    done = finding.investigation if finding.is_investigated else ()
    return next_steps([step for step in fix if step not in done], finding.code)


def _fix_for_all_alike(first: Finding, findings: Sequence[Finding]) -> Fix:
    """Return the fix of *first*, for all nodes that have the same problem and need the same fix."""
    alike = [finding for finding in findings if finding.code == first.code and common_fix((first, finding))]
    return common_fix(alike) or first.advice


def common_fix(findings: Sequence[Finding]) -> Fix | None:
    """Return the one fix that repairs all *findings*, or None if their fixes differ in more than the ``-H`` option."""
    fixes = {finding.advice for finding in findings}
    if len(fixes) > 1:
        hosts = list(dict.fromkeys(map(_host, findings)))[:_MAX_HOSTS]
        fixes = {_on_hosts(finding, ",".join(hosts)) for finding in findings}
    return fixes.pop() if len(fixes) == 1 else None


def _host(finding: Finding) -> str:
    """Return the node of a subject such as ``pve02`` or ``pve02/link1``."""
    return finding.subject.partition("/")[0]


def _on_hosts(finding: Finding, hosts: str) -> Fix:
    own = _host(finding)
    return tuple(step.map_call(lambda call: call.on(hosts) if call.hosts == own else call) for step in finding.advice)


def _protects_data(finding: Finding) -> bool:
    if finding.code == replication.GUEST_NOT_AT_JOB_SOURCE:
        # This also follows a failover for a minute. A job that does endanger data has another finding as well.
        return False
    return finding.code in _IMMINENT_LOSSES or begins_with_protection(finding.advice)


def _is_symptom(finding: Finding) -> bool:
    """Check that *finding* names no cause. A check that knows the cause replaces the generic fix of the kind."""
    return finding.code in _SYMPTOMS and kind_by_code(finding.code).has_generic_fix(finding)


def _first_task(finding: Finding) -> str:
    return next((step.task for step in finding.advice if step.command), "")


def _is_dead_node_with(finding: Finding, task: str) -> bool:
    """Check that *finding* is about a dead node, and that its fix begins with the report *task*."""
    return finding.code == node.NODE_DOWN and _first_task(finding) == task


def _repairs_and_rescues(problems: Sequence[Finding]) -> tuple[list[Finding], list[Finding]]:
    """Return the dead nodes that only await their repair, and the findings that go first; no nodes without those.

    If the guests of a dead node are owed their start, a failover has probably left them there.
    """
    dead = {finding.subject for finding in problems if finding.code == node.NODE_DOWN}
    tried = dead & {finding.subject for finding in problems if finding.code == held_guests.START_OWED}
    failovers = [found for found in problems if found.subject in tried and _first_task(found) == "guest.failover"]
    repairs = [*failovers, *(finding for finding in problems if _is_dead_node_with(finding, "node.why"))]
    # A salvage starts no guest, and may have to wait for the failover.
    tasks = _RESCUE_TASKS - {"guest.salvage"} if failovers else _RESCUE_TASKS
    rescues = [found for found in problems if _first_task(found) in tasks or found.code == ha.HA_GUEST_IN_ERROR]
    rescues = [finding for finding in rescues if finding not in repairs]
    return (repairs if rescues else []), rescues


def _by_urgency(findings: Sequence[Finding]) -> list[Finding]:
    """Return *findings* in the order in which their fixes are advised. Notes ask for no action, so they come last.

    A fix that protects data comes first, because any other fix may be refused or may take long.
    A symptom gives way to a finding with a cause that has the same severity or the same subject.
    A dead node that is left to HA gives way to a critical HA finding, which says why its guests are still down.
    A dead node that only awaits its repair gives way to the rescue of other guests, and to an HA resource in error.
    """
    problems = [finding for finding in findings if finding.severity is not Severity.INFO]
    is_ha_stuck = any(finding.code.startswith(_CRITICAL_HA_PREFIX) for finding in problems)
    left_to_ha = [finding for finding in problems if is_ha_stuck and _is_dead_node_with(finding, "ha.status")]
    causes = [finding for finding in problems if not _is_symptom(finding) and finding not in left_to_ha]
    severities, subjects = {cause.severity for cause in causes}, {cause.subject for cause in causes}
    # A held guest may wait for a decision, which must not keep another guest off.
    has_start = any(finding.code == held_guests.START_OWED for finding in problems)
    of_holds = {finding.advice for finding in problems if has_start and finding.code == held_guests.GUESTS_HELD}
    to_repair, rescues = _repairs_and_rescues(problems)
    is_diverging = any(finding.code in _ALREADY_DIVERGING for finding in problems)

    def position(finding: Finding) -> int:
        if finding.severity is Severity.INFO:
            return 3
        if _protects_data(finding) and not is_diverging:
            return -1
        if finding in left_to_ha:
            return 2
        if finding.advice in of_holds or finding in to_repair:
            return 1
        if to_repair and finding.severity is Severity.WARNING and finding not in rescues:
            return 1
        return int(_is_symptom(finding) and (finding.severity in severities or finding.subject in subjects))

    return sorted(findings, key=position)
