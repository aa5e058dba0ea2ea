"""Decide what the guard of one node does next. If a fact is unknown, it waits, and the holds remain."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from enum import Enum, auto

from pvefleet.core.formatting import size
from pvefleet.core.grouping import grouped
from pvefleet.facts.agent.guard import GUARD, Hold
from pvefleet.features.failover.salvage_volumes import SalvagedVolume, blocked_guests, volumes_to_salvage
from pvefleet.features.guests import rescue
from pvefleet.features.guests.steps import pending_imports
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests.ownership import unanimous_owners
from pvefleet.model.membership import unresponsive_members
from pvefleet.model.replicas.held import is_guard_snapshot
from pvefleet.model.replicas.jobs import effective_target
from pvefleet.model.replicas.target_only import Pool, pool_of, replicated_datasets

READS = rescue.READS | {GUARD}
_RESERVE = 0.05
"""The share of a pool that stays free after all outstanding full transfers."""
_BEING_RECOVERED = ("fence", "recovery")


class Choice(Enum):
    """What happens to the held disks of a guest."""

    RELEASE = auto()
    KEEP = auto()
    """``guest.salvage`` renames them."""
    BLOCK = auto()
    """They stay held, so replication to the node keeps failing."""


@dataclass(frozen=True, slots=True)
class Decision:
    """The choice for one guest. *reason* is a clause for the journal."""

    vmid: int
    choice: Choice
    reason: str = ""
    volumes: tuple[SalvagedVolume, ...] = ()


def guests_with_stale_imports(cluster: Cluster, node: str) -> list[int]:
    """Return the guests with an import on *node* whose sender has left the cluster, or has rebooted since."""
    if not cluster.is_quorate_member(node):
        return []
    endangered = {finding.subject for finding in pending_imports.endangered_guest_findings(cluster)}
    members = {*(member.name for member in cluster.quorate_nodes), *unresponsive_members(cluster)}

    def is_stale(vmid: int) -> bool:
        owner = cluster.reported_owner(vmid)
        if owner == node:
            return str(vmid) in endangered
        if owner and owner not in members:
            return bool(pending_imports.imports_into(cluster, node, (vmid,)))
        return pending_imports.no_stale_import(cluster, places=((node, vmid),)).blocker is not None

    return sorted(filter(is_stale, {process.vmid for process in pending_imports.import_processes(cluster, node) or ()}))


def decisions(cluster: Cluster, node: str) -> Iterator[Decision]:
    """Yield the decision for each guest that the guard of *node* holds, if that can be made now."""
    guard, owners = cluster.node(node).guard.or_none, unanimous_owners(cluster).or_none
    # Just after the join, the node's own /etc/pve may still be from before its failure.
    if (
        guard is None
        or owners is None
        or not cluster.is_quorate_member(node)
        or (pool := pool_of(cluster, node)) is None
    ):
        return
    moved = {vmid: hold for vmid, hold in guard.holds.items() if owners.get(vmid, node) != node}
    for vmid in sorted(guard.holds.keys() - moved.keys()):
        if not unresponsive_members(cluster) and not _may_be_recovered(cluster, vmid, node):
            reason = "the guest has stayed on this node" if vmid in owners else "the guest no longer exists"
            yield Decision(vmid, Choice.RELEASE, reason)
    view = cluster.replication
    if view.storages.is_read and (known := {vmid: hold for vmid, hold in moved.items() if vmid in view.configs}):
        yield from _for_moved_guests(cluster, pool, known)


def _may_be_recovered(cluster: Cluster, vmid: int, node: str) -> bool:
    """Check that HA may still take the guest from *node*. It completes a fencing even if the node has returned."""
    ha = cluster.ha
    if not ha.resources.is_read:
        return True
    if vmid not in rescue.ha_guests(cluster):
        return False
    if ha.manager is None:
        return True
    states = (service.state for sid, service in ha.services.items() if sid.endswith(f":{vmid}"))
    node_state = ha.node_states.get(cluster.names.in_cluster(node))
    return node_state not in ("online", "maintenance") or any(state in _BEING_RECOVERED for state in states)


def _for_moved_guests(cluster: Cluster, pool: Pool, holds: dict[int, Hold]) -> Iterator[Decision]:
    selector = ",".join(map(str, holds))
    volumes = grouped((volume.vmid, volume) for volume in volumes_to_salvage(cluster, pool.node, selector))
    blocked, outstanding = dict(blocked_guests(cluster, pool.node, selector)), _outstanding_bytes(cluster, pool)
    for vmid, hold in sorted(holds.items()):
        owner = pool_of(cluster, cluster.reported_owner(vmid))
        # After the salvage, a disk with the old name is a new transfer, which may be incomplete.
        is_done = not _has_held_data(pool, owner, vmid) and not pool.unavailable(_datasets(cluster, vmid))
        if is_done and (hold.is_protected or not (vmid in volumes or vmid in blocked)):
            yield Decision(vmid, Choice.RELEASE, "no disk is left that replication would overwrite")
        elif vmid in blocked:
            yield Decision(vmid, Choice.BLOCK, blocked[vmid])
        elif vmid in volumes and owner:
            after = _with_transfer(outstanding, volumes[vmid], owner, pool)
            # Without a hold, only the new names protect the data.
            if hold.is_protected and (shortage := _shortage(pool, after, volumes[vmid])):
                yield Decision(vmid, Choice.BLOCK, shortage, tuple(volumes[vmid]))
            else:
                outstanding = after
                yield Decision(vmid, Choice.KEEP, volumes=tuple(volumes[vmid]))
        elif owner:
            yield Decision(vmid, Choice.BLOCK, f"the disks cannot be compared with those on {owner.node}")


def _datasets(cluster: Cluster, vmid: int) -> list[str]:
    view = cluster.replication
    return list(replicated_datasets(vmid, view.configs[vmid], view.storages.value).values())


def _has_held_data(pool: Pool, owner: Pool | None, vmid: int) -> bool:
    """Check for a disk under its own name, with a snapshot of the guard that the guest's present node lacks."""
    for name in pool.guest_disks.get(vmid, ()):
        known = {snapshot.guid for snapshot in owner.snapshots.get(name, ())} if owner else set()
        if any(snapshot.guid not in known for snapshot in filter(is_guard_snapshot, pool.snapshots.get(name, ()))):
            return True
    return False


def _outstanding_bytes(cluster: Cluster, pool: Pool) -> dict[str, int]:
    """Return, by ZFS pool, what the jobs to the node have yet to send in full transfers."""
    view, needed = cluster.replication, dict[str, int]()
    for job in (job for job in view.jobs if effective_target(view, job) == pool.node and job.guest in view.configs):
        owner = pool_of(cluster, view.node_of(job.guest))
        for name in _datasets(cluster, job.guest):
            if owner and name in owner.datasets and not pool.snapshots.get(name):
                received = pool.datasets[name].used if name in pool.datasets else 0
                needed[_zpool(name)] = needed.get(_zpool(name), 0) + max(0, owner.datasets[name].used - received)
    return needed


def _with_transfer(
    needed: dict[str, int], volumes: Sequence[SalvagedVolume], owner: Pool, pool: Pool
) -> dict[str, int]:
    """Add the new replicas of *volumes*, less the reservations that the salvage releases."""
    total = dict(needed)
    for name in (volume.dataset for volume in volumes if volume.dataset in owner.datasets):
        released = max(0, pool.datasets[name].reservation - pool.datasets[name].written)
        total[_zpool(name)] = total.get(_zpool(name), 0) + owner.datasets[name].used - released
    return total


def _shortage(pool: Pool, needed: dict[str, int], volumes: Sequence[SalvagedVolume]) -> str:
    for root in sorted({volume.dataset.rpartition("/")[0] for volume in volumes} & pool.datasets.keys()):
        top, free = pool.datasets[_zpool(root)], pool.datasets[root].available
        wanted = needed.get(top.name, 0) + int(_RESERVE * (top.used + top.available))
        if wanted > free:
            return f"a new replica needs {size(wanted)} of free space in {root}, which has {size(free)}"
    return ""


def _zpool(dataset: str) -> str:
    return dataset.partition("/")[0]
