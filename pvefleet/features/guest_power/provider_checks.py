"""What stopping or rebooting a guest means for the storages and the QDevice that the guest provides."""

from __future__ import annotations

from collections.abc import Collection, Iterator

from pvefleet.core.finding import Finding
from pvefleet.features.guest_power.premise import Action
from pvefleet.features.guests.provider_findings import (
    planned_quorum_findings,
    planned_storage_findings,
    planned_storage_impact,
    running_dependents,
)
from pvefleet.features.guests.providers import Outage, outage_of
from pvefleet.features.guests.startup import start_rank, startup_of
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests.guest import Guest


def outage_findings(cluster: Cluster, vmids: Collection[int], action: Action) -> Iterator[Finding]:
    """Yield the findings about what goes down if *action* is applied to the guests *vmids*."""
    outage, dependents = _outage(cluster, vmids, action)
    yield from planned_storage_findings(outage, dependents)
    yield from planned_quorum_findings(cluster, outage)


def outage_impact(cluster: Cluster, vmids: Collection[int], action: Action) -> tuple[str, ...]:
    """Return the line of the plan that names the guests whose storage goes down."""
    return planned_storage_impact(_outage(cluster, vmids, action)[1])


def _outage(cluster: Cluster, vmids: Collection[int], action: Action) -> tuple[Outage, list[Guest]]:
    if not (action.powers_off or action is Action.REBOOT):
        return Outage({}, None), []
    outage, guests = outage_of(cluster, vmids=vmids), cluster.guests_by_vmid
    if not outage.storages:
        return outage, []
    # Guests are stopped in the reverse of their startup order. A rebooted guest is running again afterwards.
    ranks = {vmid: start_rank(startup_of(guests[vmid].conf).order) for vmid in vmids}
    first_provider = max(ranks[provider.vmid] for provider in outage.storages.values() if provider.vmid in ranks)
    stopped = {vmid for vmid, rank in ranks.items() if action.powers_off and rank > first_provider}
    return outage, running_dependents(cluster, outage, stopped)
