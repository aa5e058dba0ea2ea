"""The findings of plans and forecasts in which the provider of a storage or of the QDevice goes down."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping

from pvefleet.core.advice import Fix, manual_step, pvefleet_step
from pvefleet.core.finding import Finding
from pvefleet.core.findings.drain import REBOOT_LOSES_QUORUM, STORAGE_GOES_DOWN
from pvefleet.core.findings.drill import STORAGE_LOST_WITH_NODE
from pvefleet.core.findings.totem import QUORUM_WOULD_BE_LOST
from pvefleet.core.formatting import selector_for
from pvefleet.core.grouping import grouped
from pvefleet.core.task_call import TaskCall
from pvefleet.features.guests.providers import Outage, keeps_quorum, outage_of
from pvefleet.features.guests.steps.downtime import impact_line
from pvefleet.features.guests.steps.gates import format_vmids
from pvefleet.model import cluster_health
from pvefleet.model.advice.votes import missing_votes_fix
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests.guest import Guest, GuestState

StartRanks = Mapping[int, tuple[bool, int]]
"""The startup rank of each guest that a plan switches off. The highest rank is stopped first."""
_MOVE_QNETD = (
    manual_step("Run the QNetd server on a host outside the cluster, and set up the QDevice again with that host"),
    pvefleet_step("Show the current QDevice", TaskCall("cluster.qdevice-status")),
)


def running_dependents(cluster: Cluster, outage: Outage, stopped: Collection[int] = ()) -> list[Guest]:
    """Return the running guests that have a disk on a storage of *outage*, except the guests in *stopped*."""
    guests = cluster.guests if outage.storages else ()
    return [
        guest
        for guest in guests
        if guest.state is not GuestState.STOPPED
        and not guest.is_template
        and guest.vmid not in stopped
        and outage.storages_of(guest)
    ]


def guest_stop_findings(cluster: Cluster, vmids: Collection[int], ranks: StartRanks | None = None) -> Iterator[Finding]:
    """Yield the findings of a plan that stops or restarts the running guests *vmids*, in any order or by *ranks*."""
    if vmids:
        outage = outage_of(cluster, vmids=vmids)
        yield from planned_storage_findings(outage, _stalled_guests(cluster, outage, ranks))
        yield from planned_quorum_findings(cluster, outage)


def guest_stop_impact(cluster: Cluster, vmids: Collection[int], ranks: StartRanks | None = None) -> tuple[str, ...]:
    """Return the line of such a plan that names the guests whose storage goes down."""
    return planned_storage_impact(_stalled_guests(cluster, outage_of(cluster, vmids=vmids), ranks)) if vmids else ()


def _stalled_guests(cluster: Cluster, outage: Outage, ranks: StartRanks | None) -> list[Guest]:
    """Return the dependents of *outage*, except the guests that are off before the first provider stops."""
    if not (ranks and outage.storages):
        return running_dependents(cluster, outage)
    providers = {provider.vmid for provider in outage.storages.values()}
    first_provider = max(rank for vmid, rank in ranks.items() if vmid in providers)
    return running_dependents(cluster, outage, {vmid for vmid, rank in ranks.items() if rank > first_provider})


def power_off_findings(cluster: Cluster, node: str) -> Iterator[Finding]:
    """Yield a finding for each storage that the running guests of other nodes lose if the power of *node* is cut."""
    outage = outage_of(cluster, nodes=(node,))
    dependents = [guest for guest in running_dependents(cluster, outage) if guest.node != node]
    return planned_storage_findings(outage, dependents)


def planned_storage_findings(outage: Outage, dependents: Iterable[Guest]) -> Iterator[Finding]:
    """Yield a finding for each storage that a plan takes away from the running guests *dependents*."""
    for storage, vmids in _by_storage(outage, dependents).items():
        message = f"{outage.describe(storage)}, so this change interrupts the disk I/O of {format_vmids(vmids)}"
        yield STORAGE_GOES_DOWN.finding(storage, message, affected=vmids, guests=selector_for(vmids))


def planned_storage_impact(dependents: Iterable[Guest]) -> tuple[str, ...]:
    """Return the line of a plan that names *dependents*."""
    return impact_line("disk I/O hangs or fails while the storage server is down", dependents)


def planned_quorum_findings(cluster: Cluster, outage: Outage, nodes: Collection[str] = ()) -> Iterator[Finding]:
    """Yield a finding if a plan that takes down *nodes* loses quorum only because the QNetd server goes down too."""
    if outage.qdevice is None or not _needs_qdevice(cluster, nodes):
        return
    message = f"the cluster would lose quorum: {outage.qdevice.describe('the QDevice')}, which goes down in this change"
    armed = [name for name in cluster_health.armed_nodes(cluster) if name not in nodes]
    # HA arms the watchdog of each node to which it moves a resource.
    resets_nodes = outage.qdevice.is_certain and bool(armed or (nodes and cluster.ha.has_resources))
    if resets_nodes:
        evidence = ("without quorum, the HA watchdog resets the remaining nodes",)
        yield QUORUM_WOULD_BE_LOST.finding(outage.qdevice.node, message, evidence, fix=_MOVE_QNETD)
    else:
        yield REBOOT_LOSES_QUORUM.finding(cluster.name or "cluster", message, fix=_MOVE_QNETD)


def lost_storage_findings(cluster: Cluster, outage: Outage, lost: Collection[str]) -> Iterator[Finding]:
    """Yield a finding for each storage that the guests of other nodes would lose with the nodes *lost*."""
    dependents = [guest for guest in running_dependents(cluster, outage) if guest.node not in lost]
    for storage, vmids in _by_storage(outage, dependents).items():
        nodes = ", ".join(sorted(lost))
        message = f"the loss of {nodes} would also interrupt {format_vmids(vmids)}: {outage.describe(storage)}"
        yield STORAGE_LOST_WITH_NODE.finding(storage, message, affected=vmids, node=min(lost))


def explain_lost_quorum(cluster: Cluster, outage: Outage, lost: Collection[str]) -> tuple[tuple[str, ...], Fix]:
    """Return the evidence and the fix for a loss of quorum without the nodes *lost*."""
    if outage.qdevice and _needs_qdevice(cluster, lost):
        return (outage.qdevice.describe("the QDevice"),), _MOVE_QNETD
    return (), missing_votes_fix(cluster, *lost)


def _needs_qdevice(cluster: Cluster, lost: Collection[str]) -> bool:
    return keeps_quorum(cluster, lost, has_qdevice=True) and not keeps_quorum(cluster, lost, has_qdevice=False)


def _by_storage(outage: Outage, guests: Iterable[Guest]) -> dict[str, list[int]]:
    return grouped((storage, guest.vmid) for guest in guests for storage in outage.storages_of(guest))
