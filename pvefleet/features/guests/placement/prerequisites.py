"""The prerequisites of a start, a migration, a replication and a backup, in the order in which to repair them.

Plans, failed steps and reports use the same lists. Each obstacle has a fix. An item whose section was not read yields
no obstacle. :mod:`pvefleet.features.snapshots.prerequisites` has the lists for snapshots.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import replace

from pvefleet.core.advice import manual_step
from pvefleet.core.finding import Finding
from pvefleet.facts.pve.node_logins import MIGRATION, REPLICATION
from pvefleet.features.guests.backup.backups import disks_outside_backup
from pvefleet.features.guests.needs import Needs
from pvefleet.features.guests.placement.fit import Need, Obstacle
from pvefleet.features.guests.placement.host_tuning import host_tuning_findings
from pvefleet.features.guests.placement.node_fit import can_migrate, can_start, migrating_guest, needs_of
from pvefleet.features.guests.placement.remedies import with_remedy
from pvefleet.features.guests.placement.replica_fit import unusable_replica_findings
from pvefleet.features.guests.placement.storage_fit import node_storages
from pvefleet.features.guests.placement.storage_map import SAME_STORAGES, StorageMap
from pvefleet.features.guests.placement.target_node import target_node
from pvefleet.features.guests.placement.transfer_fit import transfer_obstacles
from pvefleet.features.guests.placement.volume_fit import (
    attached_disks,
    leftover_snapshots,
    missing_base_volumes,
    old_image_obstacles,
    unlisted_storage_findings,
    volume_obstacles,
)
from pvefleet.features.guests.storages import storages_of
from pvefleet.model.cluster import Cluster
from pvefleet.model.copies.old_volumes import has_volume
from pvefleet.model.guests.guest import Guest, GuestState
from pvefleet.model.replicas.jobs import JobPlace
from pvefleet.model.replicas.target_only import unavailable_for_guest
from pvefleet.model.replicas.volumes import replicated_volumes

_ABSENT = re.compile(r"(volume|storage|bridge) '([^']+)' (?:does not exist|is not online)")


def start_obstacles(cluster: Cluster, guest: Guest) -> Iterator[Obstacle]:
    """Yield why the guest does not start on its own node. Locks and quorum are checked by the gates of a start."""
    yield from volume_obstacles(cluster, guest)
    needs = needs_of(cluster, guest)
    if isinstance(needs, Needs) and not guest.outside:
        node = target_node(cluster, guest.node)
        if node.stopped_storages:
            yield from filter(None, map(node.write_obstacle, sorted(storages_of(guest.conf) - needs.storages)))
        for obstacle in can_start(replace(needs, devices=()), node).obstacles:
            yield with_remedy(cluster, guest, guest.node, obstacle)


def returned_need(cluster: Cluster, guest: Guest, error: str) -> str:
    """Return the volume, storage or bridge whose absence *error* reports, if the guest's node has it now."""
    if (absent := _ABSENT.search(error)) is None:
        return ""
    volumes = [volume for volume in attached_disks(guest).values() if has_volume(cluster, guest.node, volume)]
    hardware = cluster.node(guest.node).hardware.or_none
    present = (*volumes, *(volume.partition(":")[0] for volume in volumes), *(hardware.bridges if hardware else ()))
    return f"{absent[1]} {absent[2]}" if absent[2] in present else ""


def dropped_volume(guest: Guest, error: str) -> str:
    """Return the volume whose absence *error* reports, if the guest no longer uses it.

    A bridge or a storage can be needed without being named, for example below an SDN network.
    """
    if (absent := _ABSENT.search(error)) is None or absent[1] != "volume" or guest.conf is None:
        return ""
    name = re.compile(rf"{re.escape(absent[2])}(?![\w.-])")
    return "" if any(name.search(value) for _, value in guest.conf.options) else absent[2]


def migration_obstacles(
    cluster: Cluster, guest: Guest, target: str, storage_map: StorageMap = SAME_STORAGES, *, live: bool = True
) -> Iterator[Obstacle]:
    """Yield why the guest does not migrate to *target*, or does not start there if it has arrived."""
    if guest.node == target:
        yield from start_obstacles(cluster, guest)
        return
    yield from transfer_obstacles(cluster, guest.node, target, MIGRATION)
    fit = can_migrate(cluster, guest, target, live=live, by_ha=guest.ha_managed.is_yes, storage_map=storage_map)
    for obstacle in fit.obstacles:
        yield with_remedy(cluster, guest, target, obstacle)
    if guest.conf and (job := migrating_guest(cluster, guest, target, live=live).job):
        yield from replication_obstacles(cluster, JobPlace(job, guest.node, target))
    if guest.ha_managed.is_yes and (guest.known_lock or guest.has_running_task.is_yes):
        # HA has started its next attempt, so can_migrate() has left these out.
        yield from old_image_obstacles(cluster, guest, target)


def migration_doubts(cluster: Cluster, targets: Mapping[int, str]) -> Iterator[Finding]:
    """Yield a plan's notes about the settings and volumes that were not checked. *targets* are by VMID."""
    yield from host_tuning_findings(cluster, targets)
    stopped = (guest for guest in cluster.guests if guest.state is GuestState.STOPPED)
    yield from unlisted_storage_findings(cluster, (guest for guest in stopped if guest.vmid in targets))


def why_migration_fails(cluster: Cluster, vmid: int, targets: Iterable[str]) -> Obstacle | None:
    """Return the first of the :func:`migration_obstacles` of a guest for any of the *targets*."""
    guest = cluster.guests_by_vmid.get(vmid)
    if guest is None:
        return None
    return next((found for node in targets for found in migration_obstacles(cluster, guest, node)), None)


def replication_obstacles(cluster: Cluster, place: JobPlace) -> Iterator[Obstacle]:
    """Yield why every run of a job fails."""
    yield from transfer_obstacles(cluster, place.owner, place.target, REPLICATION)
    yield from job_storage_obstacles(cluster, place)
    yield from replica_obstacles(cluster, place)
    owner = cluster.replication.owners.get(place.owner)
    state = owner.states.get(place.key) if owner and owner.states else None
    # The size of the next stream is unknown, so only the last error shows that the stream does not fit.
    if state and re.search("cannot receive.*out of space", state.error or ""):
        fix = (manual_step(f"Free up space on {place.target}"),)
        yield Obstacle(f"the pool on {place.target} has no space for the replica", fix=fix)


def job_storage_obstacles(cluster: Cluster, place: JobPlace) -> Iterator[Obstacle]:
    """Yield the replicated volumes whose storage is not enabled on both nodes, or whose base volume is missing."""
    conf = cluster.replication.configs.get(place.guest)
    for node in (place.owner, place.target):
        if conf and (storages := node_storages(cluster, node)):
            for volume in replicated_volumes(place.guest, conf, storages.defined):
                if volume.missing_storage or (volume.replicable and not volume.excluded):
                    yield from filter(None, (storages.obstacle(volume.key, volume.name.partition(":")[0]),))
    if unavailable := unavailable_for_guest(cluster, place.target, place.guest):
        yield Obstacle(unavailable.why, Need.STORAGE, fix=unavailable.fix)
    elif cluster.node(place.target).lacks_zfs:
        fix = (manual_step(f"Create the pool on {place.target}, or import it there with zpool import"),)
        yield Obstacle(f"{place.target} has no ZFS pool", Need.STORAGE, fix=fix)
    yield from missing_base_volumes(cluster, place)


def replica_obstacles(cluster: Cluster, place: JobPlace) -> Iterator[Obstacle]:
    """Yield why a job that has failed cannot update its replica. A first run in progress has no snapshot yet."""
    owner = cluster.replication.owners.get(place.owner)
    state = owner.states.get(place.key) if owner and owner.states else None
    if owner and state and state.fail_count and owner.running is not None and place.key not in owner.running:
        yield from (Obstacle(found.message, fix=found.advice) for found in unusable_replica_findings(cluster, place))


def backup_obstacles(cluster: Cluster, guest: Guest, storage: str, error: str) -> Iterator[Obstacle]:
    """Yield why every backup to *storage*, which is empty if unknown, fails as the last one did with *error*."""
    if storage and (storages := node_storages(cluster, guest.node)) and storage in storages.defined:
        yield from filter(None, (storages.obstacle("the backup", storage, "backup"),))
    if guest.known_lock and guest.has_running_task.is_no:
        yield with_remedy(cluster, guest, guest.node, Obstacle(f"the guest is locked ({guest.known_lock})", Need.LOCK))
    yield from volume_obstacles(cluster, guest)
    if guest.type == "lxc":
        skipped = disks_outside_backup(guest)
        included = {key: volume for key, volume in attached_disks(guest).items() if key not in skipped}
        yield from leftover_snapshots(cluster, guest, "vzdump", included)
        if ".tmp: Cannot open: Permission denied" in error:
            fix = (
                manual_step(f"Set tmpdir in /etc/vzdump.conf on {guest.node} to a local directory such as /var/tmp"),
            )
            yield Obstacle("the container's root user cannot read vzdump's temporary directory", fix=fix)
