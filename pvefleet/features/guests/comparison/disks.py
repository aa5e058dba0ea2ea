"""Compare the volumes and backups of one VMID with its configuration."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from parsers.guest_conf import GuestConf
from pvefleet.facts.backup.backups import RestorePoint
from pvefleet.features.guests.backup.restore_tests import guest_identity
from pvefleet.features.guests.comparison.model import Difference, Discrepancy, GuestVolume
from pvefleet.features.guests.comparison.staleness import (
    awaits_verification,
    listed_backups,
    newer_backup,
    recent_rebuild,
)
from pvefleet.features.guests.comparison.volumes import VolumeKey, list_volumes, referenced_keys, volume_key
from pvefleet.features.guests.sources.archive_configs import ArchiveConfig, ArchiveDisk, DiskContent
from pvefleet.features.guests.volume_users import users_of
from pvefleet.model.cached_per_facts import cached_per_facts
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests.guest import Guest
from pvefleet.model.replicas.volumes import disk_volumes, first_volume


@cached_per_facts
def configured_keys(cluster: Cluster, vmid: int) -> set[VolumeKey]:
    """Return the volumes that the configuration of a guest refers to."""
    conf = cluster.guests_by_vmid[vmid].conf
    return referenced_keys(conf, cluster.storages.or_else({})) if conf else set()


def _is_in_use(cluster: Cluster, volume: GuestVolume) -> bool:
    """Check whether any guest that can reach the volume refers to it."""
    for user in users_of(cluster, volume.volid):
        keys = configured_keys(cluster, user.vmid)
        # A path such as /dev/zvol/rpool/data/vm-100-disk-0 names no storage.
        is_referenced = volume.key in keys or all(key[-1] != volume.key[-1] for key in keys)
        if is_referenced and volume.is_visible_on(user.node):
            return True
    return False


def _is_contained(copy: GuestVolume, own: GuestVolume) -> bool:
    """Check whether *copy* is a replica that has no data beyond that of *own*. Any tool may have made it."""
    if copy.has_changed or not copy.snapshots:
        return False
    return copy.snapshots[-1] in own.snapshots or (copy.key == own.key and 0 < copy.replicated_at < own.replicated_at)


def missing_disks(cluster: Cluster, guest: Guest, volumes: Sequence[GuestVolume]) -> set[VolumeKey]:
    """Return the guest's attached disks that are known not to exist on its node."""
    complete, volids = list_volumes(cluster).complete, disk_volumes(guest.conf) if guest.conf else ()
    known = (volid for volid in volids if f"-{guest.vmid}-" in volid and (guest.node, volid.split(":")[0]) in complete)
    present = {volume.key for volume in volumes if volume.is_visible_on(guest.node)}
    return {volume_key(volid, cluster.storages.or_else({})) for volid in known} - present


def unexplained_volumes(cluster: Cluster, guest: Guest, volumes: Sequence[GuestVolume]) -> Iterator[Discrepancy]:
    """Yield a discrepancy for each of the guest's *volumes* that no configuration explains."""
    is_held, jobs = awaits_verification(cluster, guest.vmid), cluster.replication.jobs_of(guest.vmid)
    own = {volume.key: volume for volume in volumes if volume.is_visible_on(guest.node)}
    peers = {node for job in jobs for node in (job.source, job.target)}
    for volume in volumes:
        if _is_in_use(cluster, volume):
            continue
        # Two copies on the guest's node must not explain each other.
        originals = [other for other in own.values() if volume not in own.values() or _is_in_use(cluster, other)]
        if any(_is_contained(volume, original) for original in originals):
            continue
        is_configured = volume.key in configured_keys(cluster, guest.vmid)
        if volume.is_visible_on(guest.node):
            kind, description = Difference.ADDITIONAL_DISK, f"{volume.place} is not in the configuration"
        elif not is_held and (volume.replicated_at or (is_configured and volume.snapshots and volume.node in peers)):
            continue  # The checks of replication judge this replica.
        elif volume.key not in own:
            if is_configured and volume.is_unchanged_replica:
                continue  # The disk is lost, and its replica remains.
            kind = Difference.DISK_ON_OTHER_NODE
            description = f"{volume.volid} is on {volume.node}, not on {guest.node}"
        elif volume.key[-1].startswith("base"):
            continue  # A base volume never changes.
        elif volume.replicated_at:
            kind = Difference.NEWER_DISK
            description = f"{volume.place} has data that the copy on {guest.node} lacks"
        else:
            kind, description = Difference.DISK_ON_OTHER_NODE, f"{volume.volid} also exists on {volume.node}"
        # The next replication deletes the replica of such a disk and, after a migration, the disk itself.
        is_endangered = kind is Difference.ADDITIONAL_DISK and bool(volume.replicated_at and jobs)
        is_leftover = not (is_held or is_endangered or missing_disks(cluster, guest, volumes))
        yield Discrepancy(guest.vmid, kind, description, volume.node, volume=volume.volid, is_leftover=is_leftover)


def data_without_config(cluster: Cluster, vmid: int, volumes: Sequence[GuestVolume]) -> Iterator[Discrepancy]:
    """Yield the volumes of a VMID that has no configuration, or else its newest backup."""
    rebuild, newer = recent_rebuild(cluster), newer_backup(cluster, vmid)
    unused = [volume for volume in volumes if not users_of(cluster, volume.volid)]
    # A destroyed guest leaves its replicas behind. They matter only if they are the newest data of a lost guest.
    current = [
        volume
        for volume in unused
        if rebuild
        and (
            not volume.is_unchanged_replica
            or (rebuild.has_missed(volume.replicated_at) and volume.replicated_at > (newer.taken if newer else 0))
        )
    ]
    for volume in unused:
        description = f"{volume.place} belongs to no guest"
        yield Discrepancy(
            vmid, Difference.ONLY_VOLUMES, description, volume.node, volume=volume.volid, is_leftover=not current
        )
    points = listed_backups(cluster).by_vmid.get(vmid, ())
    if points and not current:
        point = newer or points[0]
        description = f"the backup {point.volid} belongs to no guest"
        yield Discrepancy(
            vmid, Difference.ONLY_BACKUPS, description, point.nodes[0], volume=point.volid, is_leftover=newer is None
        )


def volume_disks(archive: ArchiveConfig) -> list[ArchiveDisk]:
    """Return the disks in a backup's configuration that are volumes with data."""
    return [disk for disk in archive.disks if disk.storage and disk.content is not DiskContent.CLOUD_INIT]


def changed_disks(cluster: Cluster, conf: GuestConf, archive: ArchiveConfig) -> list[ArchiveDisk]:
    """Return the disks of a backup's configuration that *conf* has not attached, under any option."""
    storages = cluster.storages.or_else({})
    attached = {volume_key(volid, storages) for volid in disk_volumes(conf)}
    return [disk for disk in volume_disks(archive) if volume_key(disk.volume, storages) not in attached]


def is_other_guest(guest: Guest, archive: ArchiveConfig) -> bool:
    """Check whether the backup is of another guest with the same VMID. A name alone proves nothing."""
    if guest.conf is None:
        return False
    own, other = guest_identity(guest.type, guest.conf), guest_identity(archive.type, archive.conf)
    are_unique = all(identity[0].startswith(("uuid=", "mac=")) for identity in (own, other))
    return guest.type != archive.type or (are_unique and set(own).isdisjoint(other))


def newer_config(
    cluster: Cluster, guest: Guest, conf: GuestConf, point: RestorePoint, archive: ArchiveConfig
) -> Iterator[Discrepancy]:
    """Yield how the configuration in the newer backup *point* differs from *conf* in its identity or its disks."""
    descriptions = []
    if is_other_guest(guest, archive):
        descriptions.append(f"the newer backup {point.volid} is of another guest, {archive.name or 'without a name'}")
    for disk in changed_disks(cluster, conf, archive):
        replaced = f", not {first_volume(value)}" if (value := conf.get(disk.key)) else ""
        descriptions.append(f"{disk.key} is {disk.volume} in the newer backup {point.volid}{replaced}")
    for description in descriptions:
        yield Discrepancy(guest.vmid, Difference.NEWER_CONFIG, description, point.nodes[0], volume=point.volid)
