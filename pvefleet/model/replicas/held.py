"""The disks that the agent's guard protects with a held snapshot."""

from __future__ import annotations

from pvefleet.facts.agent.guard import TAG
from pvefleet.facts.storage.zfs import VolumeSnapshot
from pvefleet.model.cluster import Cluster
from pvefleet.model.replicas.target_only import pool_of


def is_guard_snapshot(snapshot: VolumeSnapshot) -> bool:
    """Check for a name that a snapshot of the guard can have. A failed receive renames a held snapshot."""
    return snapshot.name.startswith((TAG, "recv-"))


def is_held_by_guard(cluster: Cluster, vmid: int, node: str) -> bool:
    """Check that the guard on *node* holds every disk that has the name of one of the guest's disks."""
    pool = pool_of(cluster, node)
    disks = pool.guest_disks.get(vmid, ()) if pool else ()
    if not (pool and disks and all(any(map(is_guard_snapshot, pool.snapshots.get(name, ()))) for name in disks)):
        return False
    guard = cluster.node(node).guard.or_none
    return guard is not None and vmid in guard.holds and guard.holds[vmid].is_protected
