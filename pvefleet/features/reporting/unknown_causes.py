"""The fallback for findings without a known cause: name the failing object, and how to investigate it.

:attr:`Kind.fails` decides which findings it covers. :mod:`pvefleet.features.status.suspects` adds their suspects.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import replace

from pvefleet.core.advice import manual_step, native_step, pvefleet_step
from pvefleet.core.failure import Failure, ObjectKind
from pvefleet.core.finding import Finding, Severity
from pvefleet.core.formatting import selector_for
from pvefleet.core.grouping import grouped
from pvefleet.core.task_call import TaskCall
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests.ownership import reported_guests
from pvefleet.model.nodes.failing_services import reinstall_fix

_REPAIR = manual_step("Repair the fault, or undo the change that caused it")
_GUESTS = (ObjectKind.VM, ObjectKind.CONTAINER)


def with_fallback(cluster: Cluster, findings: Sequence[Finding]) -> list[Finding]:
    """Return *findings* with their failing objects, and one finding for each error. A second call changes nothing."""
    located = [_with_failure(cluster, finding) for finding in findings]
    return [_with_investigation(finding) for finding in _merge_same_errors(located)]


def _with_failure(cluster: Cluster, finding: Finding) -> Finding:
    """Derive the failing object from the subject, unless the check has described it."""
    if finding.failure is None or finding.failure.nodes:
        return finding
    if finding.timed_out or finding.severity is Severity.INFO or not cluster.responding_nodes:
        return replace(finding, failure=None)
    kind = finding.failure.kind
    parts = re.split("[/:,]", finding.subject)
    name, places = "", {*parts, *dict(finding.placeholders).get("node", ())}
    if kind is ObjectKind.VM:
        guests = reported_guests(cluster).or_else({})
        if vmid := next((vmid for vmid in guests if str(vmid) in parts), None):
            name, places = str(vmid), {guests[vmid].owner}
            kind = ObjectKind.CONTAINER if guests[vmid].type == "lxc" else kind
    elif kind is ObjectKind.SERVICE and finding.affected:
        name = finding.affected[0]
    elif kind is ObjectKind.STORAGE and not finding.code.startswith("BKP"):
        name = finding.subject
    nodes = [node.name for node in cluster.nodes if not places.isdisjoint((node.name, node.pve_name))]
    nodes = nodes or [node.name for node in cluster.responding_nodes]
    return replace(finding, failure=Failure(kind, name, tuple(nodes), (finding.message, *finding.evidence)))


def _merge_same_errors(findings: Sequence[Finding]) -> list[Finding]:
    groups: dict[object, list[Finding]] = {}
    for position, finding in enumerate(findings):
        failure = finding.failure
        key = (failure.nodes, failure.reason) if failure and failure.reason else position
        groups.setdefault(key, []).append(finding)
    return [_merged(group) if len(group) > 1 else group[0] for group in groups.values()]


def _merged(group: Sequence[Finding]) -> Finding:
    """Return the most severe finding of *group*, with the codes and objects of the others as evidence."""
    first, *others = sorted(group, key=lambda finding: finding.severity is not Severity.CRITICAL)
    assert first.failure is not None
    names = grouped((other.code, other.failure.name if other.failure else other.subject) for other in others)
    same = "; ".join(f"{', '.join(dict.fromkeys(objects))} [{code}]" for code, objects in names.items())
    failures = [finding.failure for finding in group if finding.failure]
    uses = tuple(failure.name for failure in failures if failure is not first.failure)
    merged = replace(
        first,
        message=f"{first.message}; {len(others)} more with the same error",
        evidence=(*first.evidence[:1], f"same error: {same}", *first.evidence[1:]),
        failure=replace(first.failure, uses=(*first.failure.uses, *uses)),
    )
    if vmids := [int(failure.name) for failure in failures if failure.kind in _GUESTS and failure is not first.failure]:
        start = pvefleet_step("Also start the other guests", TaskCall("guest.start", selector_for(vmids)))
        return merged.with_advice((*merged.advice, start))
    return merged


def _with_investigation(finding: Finding) -> Finding:
    """Add the steps that show more than the report. The probes that change nothing have been quoted already."""
    failure = finding.failure
    if failure is None or not failure.is_lasting:
        return finding
    node = failure.nodes[0]
    steps = [pvefleet_step(f"Show what has changed on {node}", TaskCall("cluster.changes", node)), _REPAIR]
    if failure.kind is ObjectKind.SERVICE and (reinstall := reinstall_fix(node, failure.reason)):
        steps = list(reinstall)
    # A VM has no verbose start. The log of its start task has all messages.
    if failure.kind is ObjectKind.CONTAINER and not failure.reason:
        text = f"Start CT {failure.name} with LXC's debug log on {node}"
        steps.insert(0, native_step(text, f"pct start {failure.name} --debug", node=node))
    return replace(finding, investigation=tuple(steps))
