"""What a drain, reboot or power-off means for the storages and the QDevice that the cluster itself provides."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence

from pvefleet.core.finding import Finding
from pvefleet.core.findings.drain import STORAGE_REPLICAS_NOT_CHECKED
from pvefleet.features.guests.provider_findings import (
    planned_quorum_findings,
    planned_storage_findings,
    running_dependents,
)
from pvefleet.features.guests.providers import Outage, current_providers, outage_of
from pvefleet.features.guests.storages import storages_of
from pvefleet.features.maintenance.guest_verdicts import GuestVerdicts
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests.guest import Guest


def outage_findings(cluster: Cluster, node: str, verdicts: GuestVerdicts, *, powers_off: bool) -> Iterator[Finding]:
    """Yield the findings about providers that go down while *node* is drained and, with *powers_off*, switched off."""
    stopped = {guest.vmid for guest, _ in verdicts.stops}
    outage, dependents = drain_outage(cluster, node, stopped, powers_off=powers_off)
    yield from planned_storage_findings(outage, dependents)
    if powers_off:
        # A container that was migrated is running again by then.
        moved = {move.vmid for move in (*verdicts.migrations, *verdicts.by_ha)}
        yield from planned_quorum_findings(cluster, outage_of(cluster, nodes=(node,), moved=moved), (node,))
    else:
        yield from planned_quorum_findings(cluster, outage)


def drain_outage(
    cluster: Cluster, node: str, stopped: Collection[int], *, powers_off: bool
) -> tuple[Outage, list[Guest]]:
    """Return what goes down in a drain that shuts down the guests *stopped*, and the running guests that need it."""
    providers = current_providers(cluster)
    if not (providers.storages or providers.qdevice):
        return Outage({}, None), []
    guests = [guest for guest in cluster.guests if guest.node == node]
    # The migration of a container restarts it.
    down = {guest.vmid for guest in guests if guest.vmid in stopped or guest.type == "lxc"}
    live = {guest.vmid for guest in guests} - down
    outage = outage_of(cluster, nodes=(node,) if powers_off else (), vmids=down, moved=live)
    # The node outlasts the guests that the drain shuts down, but those guests are shut down in no particular order.
    needs_guest = any(provider.vmid in down for provider in outage.storages.values())
    return outage, running_dependents(cluster, outage, () if needs_guest else stopped)


def replica_findings(cluster: Cluster, nodes: Sequence[str]) -> Iterator[Finding]:
    """Yield a finding for each replicated storage in use, if several *nodes* are rebooted one after another."""
    replicated = current_providers(cluster).replicated
    if len(nodes) < 2 or not replicated:
        return
    used = {storage for guest in cluster.guests for storage in storages_of(guest.conf)}
    for storage in sorted(replicated & used):
        message = f"pvefleet cannot check that storage {storage} has resynchronized before it reboots the next node"
        yield STORAGE_REPLICAS_NOT_CHECKED.finding(storage, message, node=nodes[0])
