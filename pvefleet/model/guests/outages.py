"""What a node's failure has cost its guests, from the CRM's journal, the task logs, the records and the disks."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from math import inf

from pvefleet.core.guest_outage import DataFate, GuestOutage
from pvefleet.facts.agent.boot_records import BOOT_RECORDS, TASK_HISTORY
from pvefleet.facts.agent.guard import GUARD, GuardAction
from pvefleet.facts.guests.configs import GUEST_CONFIGS
from pvefleet.facts.guests.owed_starts import OWED_STARTS
from pvefleet.facts.guests.replication import REPLICATION
from pvefleet.facts.pve.ha import HA_RECOVERIES, HaFailover
from pvefleet.facts.storage.disk_ages import DISK_AGES
from pvefleet.model.cached_per_facts import cached_per_facts
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests import owed
from pvefleet.model.replicas.volumes import local_disks, replication_time_of

READS = (HA_RECOVERIES, REPLICATION, GUEST_CONFIGS, OWED_STARTS, TASK_HISTORY, BOOT_RECORDS, DISK_AGES, GUARD)
_DISK = re.compile(r"/(?P<salvaged>salvage-[0-9]+-)?(?:vm|subvol)-(?P<vmid>[0-9]+)-(?!state-|cloudinit$)[^/]*$")
_TOLERANCE = 60.0
"""The time of a failure is only known roughly."""


@cached_per_facts
def ha_recoveries(cluster: Cluster) -> list[HaFailover]:
    """Return the recoveries in the journals of all nodes, oldest first."""
    journals = cluster.answers(lambda node: node[HA_RECOVERIES]).values()
    return sorted((entry for journal in journals for entry in journal), key=lambda entry: entry.at)


def vmid_of(recovery: HaFailover) -> int:
    """Return the guest of a recovery."""
    return int(recovery.sid.partition(":")[2])


def overwritten_recoveries(cluster: Cluster) -> Iterator[HaFailover]:
    """Yield the recoveries after which replication has replaced the contents of the guest's old disks."""
    for recovery in (recovery for recovery in ha_recoveries(cluster) if recovery.source != recovery.target):
        node = cluster.names.in_inventory(recovery.source)
        if _fate(cluster, vmid_of(recovery), node, recovery.at)[0] is DataFate.OVERWRITTEN:
            yield recovery


def guest_outages(cluster: Cluster, node: str, down_at: float, until: float = inf) -> tuple[GuestOutage, ...]:
    """Return the guests that *node* had when it failed at *down_at*. *until* is the time of its next failure."""
    found: dict[int, GuestOutage] = {}
    for recovery in ha_recoveries(cluster):
        if cluster.names.in_inventory(recovery.source) == node and down_at - _TOLERANCE <= recovery.at < until:
            vmid, target = vmid_of(recovery), cluster.names.in_inventory(recovery.target)
            found.setdefault(vmid, guest_outage(cluster, vmid, node, down_at, ("HA", target), moved_at=recovery.at))
    for (vmid, former), departure in owed.all_departures(cluster).items():
        entry = owed.recorded_entry(cluster, vmid)
        if entry and former == node and down_at - _TOLERANCE <= departure.at < until:
            way = (entry.by, cluster.names.in_inventory(entry.target))
            found.setdefault(vmid, guest_outage(cluster, vmid, node, down_at, way, moved_at=departure.at))
    for guest in cluster.guests if cluster.guest_inventory.known else ():
        if guest.node == node and guest.vmid not in found and owed.was_started_before(cluster, guest.vmid, down_at):
            found[guest.vmid] = guest_outage(cluster, guest.vmid, node, down_at, ("", node), moved_at=down_at)
    return tuple(found[vmid] for vmid in sorted(found))


def guest_outage(
    cluster: Cluster, vmid: int, node: str, down_at: float, way: tuple[str, str], *, moved_at: float
) -> GuestOutage:
    """Return the outage of one guest of *node*. *way* is what has recovered the guest, and on which node."""
    (by, target), guest, view = way, cluster.guests_by_vmid.get(vmid), cluster.replication
    conf, storages = view.configs.get(vmid), view.storages.or_none
    is_shared = conf is not None and storages is not None and not any(local_disks(conf, storages))
    fate, volumes = (DataFate.NONE_LOST, ()) if target == node or is_shared else _fate(cluster, vmid, node, moved_at)
    # Until its first replication, the guest's new node has the snapshot from which the guest was started.
    bases = [max(times) for _, times in _disks(cluster, vmid, target, salvaged=False)]
    if not (is_exact := bool(bases) and max(bases) <= moved_at):
        old = [*_disks(cluster, vmid, node, salvaged=True), *_disks(cluster, vmid, node, salvaged=False)]
        bases = [time for name, times in old if name in volumes for time in times]
    replicated = min(bases) if is_exact else max(bases, default=None)
    return GuestOutage(
        vmid=vmid,
        label=guest.label if guest else f"guest {vmid}",
        name=guest.known_name if guest else "",
        down_at=down_at,
        recovered_by=by,
        node=target,
        up_at=owed.first_start_after(cluster, vmid, down_at),
        lost_seconds=0 if fate is DataFate.NONE_LOST else replicated and max(0, round(down_at - replicated)),
        or_more=fate is not DataFate.NONE_LOST and not is_exact and len(set(bases)) > 1,
        fate=fate,
        volumes=volumes,
    )


def _is_disk(dataset: str, vmid: int, salvaged: bool) -> bool:
    match = _DISK.search(dataset) if f"-{vmid}-" in dataset else None
    return match is not None and (int(match["vmid"]), bool(match["salvaged"])) == (vmid, salvaged)


def _disks(cluster: Cluster, vmid: int, node: str, *, salvaged: bool) -> Iterator[tuple[str, Sequence[int]]]:
    """Yield the guest's replicated disks on *node*, with the times of their replication snapshots."""
    owner = cluster.replication.owners.get(node)
    for name, snapshots in (owner.replication_snapshots or {}).items() if owner else ():
        if _is_disk(name, vmid, salvaged):
            yield name, [replication_time_of(snapshot) or 0 for snapshot in snapshots]


def _fate(cluster: Cluster, vmid: int, node: str, moved_at: float) -> tuple[DataFate, tuple[str, ...]]:
    """Return what has become of the disks that *node* had when the guest left it, and their present names."""
    member, owner = cluster.responding_node(node), cluster.replication.owners.get(node)
    if member is None:
        return DataFate.ON_NODE if node in cluster.names.cluster_names else DataFate.UNKNOWN, ()
    ages, guard = member.disk_ages.or_none, member.guard.or_none
    if ages is None or owner is None or owner.replication_snapshots is None:
        return DataFate.UNKNOWN, ()
    if guard and guard.outcome(vmid, since=moved_at) == GuardAction.UNCHANGED:
        return DataFate.NONE_LOST, ()

    def old(*, salvaged: bool) -> dict[str, int]:
        """Return the disks that existed at the failure, each with the time of its last replication, or 0."""
        times = dict(_disks(cluster, vmid, node, salvaged=salvaged))
        names = (name for name, age in ages.items() if age.created < moved_at and _is_disk(name, vmid, salvaged))
        return {name: max(times.get(name, (0,))) for name in names}

    in_place, renamed = old(salvaged=False), old(salvaged=True)
    if any(time > moved_at for time in (*in_place.values(), *renamed.values())):
        return DataFate.UNKNOWN if _has_run_there_again(cluster, vmid, node, moved_at) else DataFate.OVERWRITTEN, ()
    if in_place:
        return DataFate.ON_NODE, tuple(in_place)
    # The disks that were salvaged after an earlier failure have no snapshot from after that failure.
    earlier = [found.at for found in _moves(cluster, vmid) if found.at < moved_at and _is(cluster, found.source, node)]
    if kept := tuple(name for name, time in renamed.items() if time >= max(earlier, default=0)):
        return DataFate.KEPT, kept
    # Only a newer disk shows that the pool was listed. It may not be imported.
    is_replaced = any(_is_disk(name, vmid, False) for name in ages)
    return DataFate.REMOVED if is_replaced and cluster.replication.jobs_of(vmid) else DataFate.UNKNOWN, ()


def _has_run_there_again(cluster: Cluster, vmid: int, node: str, moved_at: float) -> bool:
    """Check that the guest's new node has failed too, so that the guest may have continued on its old disks."""
    second = next((found for found in _moves(cluster, vmid) if found.at > moved_at), None)
    departures = (
        left for (guest, former), left in owed.all_departures(cluster).items() if guest == vmid and former != node
    )
    return (second is not None and _is(cluster, second.target, node)) or any(left.at > moved_at for left in departures)


def _moves(cluster: Cluster, vmid: int) -> list[HaFailover]:
    return [found for found in ha_recoveries(cluster) if vmid_of(found) == vmid and found.source != found.target]


def _is(cluster: Cluster, pve_name: str, node: str) -> bool:
    return cluster.names.in_inventory(pve_name) == node
