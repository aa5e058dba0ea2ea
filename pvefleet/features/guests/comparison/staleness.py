"""Decide where the configuration may be older than the data. Elsewhere, a volume without a guest is only a leftover."""

from __future__ import annotations

from pvefleet.facts.backup.backups import BACKUP_LIST, RESTORE_POINTS, RestorePoint
from pvefleet.facts.demand import if_polled
from pvefleet.facts.observation import Seen
from pvefleet.features.guests.sources.rebuild import REBUILD, Rebuild
from pvefleet.model.cached_per_facts import cached_per_facts
from pvefleet.model.cluster import Cluster
from pvefleet.model.copies.restore_points import RestorePoints, restore_points
from pvefleet.model.guests.owed import held_guests

HOLDER = "node.restore"
"""The holder of guests whose disks are not verified. A repair of the database from a backup uses it too."""
_RECENT_SECONDS = 30 * 86400


@cached_per_facts
def last_rebuild(cluster: Cluster) -> Rebuild | None:
    """Return when /etc/pve was last rebuilt from a backup; None if it never was, or if no node has read that."""
    return Seen.first_read("the last rebuild", (node[REBUILD] for node in cluster.inside_nodes)).or_none


def awaits_verification(cluster: Cluster, vmid: int) -> bool:
    """Return whether the guest is held until its disks are verified."""
    held = held_guests(cluster).or_else({}).get(vmid)
    return held is not None and held.by == HOLDER and not (held.released or held.site)


def is_from_rebuild(cluster: Cluster, vmid: int) -> bool:
    """Return whether the guest has been held since its configuration came from a backup of all /etc/pve."""
    rebuild, held = last_rebuild(cluster), held_guests(cluster).or_else({})
    if rebuild is None or not awaits_verification(cluster, vmid):
        return False
    return not rebuild.time or held[vmid].since <= rebuild.time


@cached_per_facts
def recent_rebuild(cluster: Cluster) -> Rebuild | None:
    """Return the last rebuild if a guest is still held since then, or if it is less than 30 days old."""
    rebuild = last_rebuild(cluster)
    if rebuild is None:
        return None
    return rebuild if is_recent(cluster, rebuild.time) or holds_rebuilt_guests(cluster) else None


def holds_rebuilt_guests(cluster: Cluster) -> bool:
    """Return whether any guest has been held since the last rebuild."""
    return any(is_from_rebuild(cluster, vmid) for vmid in held_guests(cluster).value)


def is_recent(cluster: Cluster, time: int) -> bool:
    """Return whether *time* is less than 30 days ago by the nodes' clocks."""
    clocks = [machine.clock for machine in cluster.machines.values()]
    return min(clocks, default=time) - time < _RECENT_SECONDS


@if_polled()
def listed_backups(cluster: Cluster) -> RestorePoints:
    """Return the backups that the poll has listed; none if it requested no listing."""
    for scope in (RESTORE_POINTS, BACKUP_LIST):
        if all(scope in node.sections for node in cluster.nodes):
            return restore_points(cluster, scope)
    return RestorePoints({})


def newer_backup(cluster: Cluster, vmid: int) -> RestorePoint | None:
    """Return the newest usable backup of a VMID if it was taken between the configuration backup and the rebuild."""
    rebuild = recent_rebuild(cluster)
    newest = next((point for point in listed_backups(cluster).by_vmid.get(vmid, ()) if point.is_usable), None)
    return newest if rebuild and newest and rebuild.has_missed(newest.taken) else None
