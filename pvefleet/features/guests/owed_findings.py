"""The status findings about what guests are owed."""

from __future__ import annotations

__lazy_modules__ = ["pvefleet.features.guests.steps.gates"]

from collections.abc import Iterator
from dataclasses import replace

from pvefleet.core.advice import manual_step
from pvefleet.core.finding import Finding
from pvefleet.core.findings.held_guests import START_OWED
from pvefleet.core.findings.rescue import FAIL_OVER
from pvefleet.core.formatting import selector_for
from pvefleet.core.grouping import grouped
from pvefleet.facts.guests.owed_starts import OwedStart
from pvefleet.features.guests.backup.hold_findings import held_guest_findings
from pvefleet.features.guests.steps.gates import format_vmids
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests import owed
from pvefleet.model.runs.last_shutdown import pending_start_findings

_NODE_UNREACHABLE = (
    manual_step("Power on {subject}"),
    replace(FAIL_OVER, text="start its guests on other nodes", condition="If it stays down"),
    START_OWED.fix[-1],
)


def owed_guest_findings(cluster: Cluster) -> Iterator[Finding]:
    """Yield one finding for the owed starts of each node, and the findings about holds.

    A hold may wait for a decision, so the starts that can be made at once come before it.
    """
    starts = list(_start_findings(cluster))
    yield from (finding for finding in starts if cluster.responding_node(finding.subject))
    yield from held_guest_findings(cluster)
    yield from (finding for finding in starts if not cluster.responding_node(finding.subject))


def _start_findings(cluster: Cluster) -> Iterator[Finding]:
    starts = [start for start in owed.owed_guests(cluster).or_else({}).values() if isinstance(start, OwedStart)]
    # After another shutdown, cluster.start also starts these guests.
    if not starts or any(pending_start_findings(cluster)):
        return
    guests = cluster.guests_by_vmid
    existing = sorted((start for start in starts if start.vmid in guests), key=lambda start: start.vmid)
    for node, own in grouped((guests[start.vmid].node, start) for start in existing).items():
        yield _start_finding(cluster, node, own)


def _start_finding(cluster: Cluster, node: str, starts: list[OwedStart]) -> Finding:
    vmids, is_reachable = [start.vmid for start in starts], cluster.responding_node(node) is not None
    lines = (f"{'recorded' if start.failed_node else 'left out'} by {start.by}: {start.reason}" for start in starts)
    evidence = list(dict.fromkeys(lines))
    if is_reachable and (unsure := [start.vmid for start in starts if owed.may_have_run(cluster, start)]):
        evidence.append(f"the task history of {node} does not show whether {format_vmids(unsure)} ran in the meantime")
    return START_OWED.finding(
        node,
        f"{format_vmids(vmids)} on {node} should be running",
        evidence,
        fix=() if is_reachable else _NODE_UNREACHABLE,
        affected=vmids,
        vmids=selector_for(vmids),
    )
