"""The gate of a step that stops the provider of a storage or of the QDevice.

The plan makes the same checks. By the time of the step, a guest may have been started, or may have failed to stop.
"""

from __future__ import annotations

from collections.abc import Collection
from functools import partial

from pvefleet.engine.steps import ActionStep
from pvefleet.engine.targets import Access
from pvefleet.features.guests import providers
from pvefleet.features.guests.provider_findings import (
    planned_quorum_findings,
    planned_storage_findings,
    running_dependents,
)
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests.guest import GuestState
from pvefleet.model.verdict import MET, Verdict, unmet


def with_provider_gate(step: ActionStep, cluster: Cluster, accepted: Collection[str]) -> ActionStep:
    """Return *step* with the gate if it stops a provider. Other steps need no further facts."""
    vmids = {
        target.vmid
        for target in step.targets
        if target.access in (Access.INTERRUPTS, Access.DISCARDS) and not (target.snapshot or target.job)
    }
    if not (vmids or step.stops_node):
        return step
    found = providers.current_providers(cluster)
    # A guest must stay stoppable without /etc/pve, but a node waits until it is known what it provides.
    may_provide = bool(step.stops_node) and not cluster.storages.is_read
    # A providing guest can move to the node before the node is stopped.
    if not may_provide and not any(step.stops_node or provider.vmid in vmids for provider in found.all):
        return step
    nodes = (step.stops_node,) if step.stops_node else ()
    check = partial(providers_can_stop, nodes=nodes, vmids=vmids, accepted=accepted)
    return step.with_gate(check)


def providers_can_stop(
    cluster: Cluster, *, nodes: Collection[str], vmids: Collection[int], accepted: Collection[str]
) -> Verdict:
    """Check that no running guest loses its disks, and that quorum holds, if *nodes* and the guests *vmids* stop."""
    if not cluster.storages.is_read or not cluster.guest_inventory.known:
        return unmet("storage.cfg or the guest list could not be read, so it is unknown which guests lose their disks")
    guests = cluster.guests_by_vmid
    running = {vmid for vmid in vmids if vmid in guests and guests[vmid].state is not GuestState.STOPPED}
    outage = providers.outage_of(cluster, nodes=nodes, vmids=running)
    findings = (
        *planned_storage_findings(outage, running_dependents(cluster, outage)),
        *planned_quorum_findings(cluster, outage, nodes),
    )
    for finding in findings:
        if f"{finding.code}:{finding.subject}" not in accepted:
            return unmet(f"{finding.message} ({finding.code})")
    return MET
