"""The backups that a drill can count on after the loss of a node, and what would hinder their restore.

A saved configuration lists no backups. There, each backup job stands for a backup of unknown age.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator
from dataclasses import dataclass

from pvefleet.core.storage.types import is_shared
from pvefleet.facts.backup.backups import RestorePoint, Verification
from pvefleet.features.drill.providers import StorageLoss
from pvefleet.features.failover.forecast import start_obstacles
from pvefleet.features.guests.backup.backups import backup_scope, disks_outside_backup, job_coverage, newest_backups
from pvefleet.features.guests.placement.fit import Need
from pvefleet.model.cluster import Cluster
from pvefleet.model.copies.restore_points import restore_points
from pvefleet.model.guests.guest import Guest
from pvefleet.model.replicas.volumes import local_disks


@dataclass(frozen=True, slots=True)
class BackupSource:
    """A storage with a backup of a guest, and the remaining nodes that can read the storage.

    *newest* is None if only a job is known to write there. *problem* says why that job may have saved nothing.
    """

    storage: str
    readers: tuple[str, ...]
    newest: RestorePoint | None = None
    problem: str = ""


def offline_names(cluster: Cluster) -> list[str]:
    """Return the nodes that neither respond nor belong to the main partition."""
    main = cluster.membership.main
    absent = (peer.name for peer in cluster.membership.peers if main and peer.nodeid not in main.members)
    return [name for name in absent if not cluster.responding_node(name)]


def remaining_backups(
    cluster: Cluster, node: str, foreign_storages: Collection[str], loss: StorageLoss
) -> dict[int, BackupSource]:
    """Return the best backup by VMID. A backup on a doubtful storage counts only if there is no other."""
    excluded = loss.lost.union(foreign_storages)
    if cluster.is_config_only:
        # Neither the backup nor its storage would be known to exist.
        return _job_targets(cluster, node, excluded | loss.doubtful)
    backups = _listed_backups(cluster, node, excluded)
    if loss.doubtful:
        backups |= _listed_backups(cluster, node, excluded | loss.doubtful)
    return backups


def _listed_backups(cluster: Cluster, node: str, excluded: Collection[str]) -> dict[int, BackupSource]:
    newest = newest_backups(cluster, excluded_node=node, excluded_storages=excluded)
    return {
        vmid: BackupSource(point.storage, tuple(name for name in point.nodes if name != node), point)
        for vmid, (_, point) in newest.items()
    }


def _job_targets(cluster: Cluster, node: str, excluded: Collection[str]) -> dict[int, BackupSource]:
    others = [peer.name for peer in cluster.membership.peers if peer.name != node]
    sources = {}
    for storage in cluster.storages.or_else({}).values():
        readers = tuple(name for name in others if not storage.nodes or name in storage.nodes)
        if readers and is_shared(storage) and storage.id not in excluded:
            problem = f"backup storage {storage.id} is disabled" if storage.disabled else ""
            sources[storage.id] = BackupSource(storage.id, readers, problem=problem)
    return {
        vmid: min(used, key=lambda source: (source.problem, source.storage))
        for vmid, coverage in job_coverage(cluster).items()
        if (used := [sources[job.storage] for job in coverage.active if job.storage in sources])
    }


def why_backups_are_unknown(cluster: Cluster, guest: Guest, loss: StorageLoss) -> tuple[str, ...]:
    """Return why a guest without a remaining backup is not known to be lost; empty if all backups were listed."""
    if not cluster.is_config_only:
        gaps = restore_points(cluster, backup_scope(cluster)).gaps
        shared = {storage.id for storage in cluster.storages.or_else({}).values() if is_shared(storage)}
        gone = {guest.node, *offline_names(cluster)}
        is_unread = any(gap.node not in gone or gap.storage in shared for gap in gaps)
        return ("some backup storages could not be read",) if is_unread else ()
    # A manual backup may exist, or a directory that is copied elsewhere.
    coverage = job_coverage(cluster)[guest.vmid]
    lost = [f"backup {reason}" for reason in loss.describe({job.storage for job in coverage.active})]
    no_job = "no backup job saves the guest to shared storage" if coverage.certain else "the backup jobs are unknown"
    return (*lost, *coverage.problems) or (no_job,)


def restore_obstacles(cluster: Cluster, guest: Guest, backup: BackupSource) -> Iterator[str]:
    """Yield what a restore would lack after the loss of the guest's node, judged by its present configuration."""
    skipped = disks_outside_backup(guest)
    if skipped:
        yield f"not in the backup: {', '.join(skipped)}"
    for disk in local_disks(guest.conf, {}) if guest.conf else ():
        if disk.name.startswith("/") and disk.key not in skipped:
            yield f"{disk.key} is a disk of {guest.node} ({disk.name})"
    if backup.problem:
        yield backup.problem
    if backup.newest and backup.newest.verification is Verification.FAILED:
        yield "the newest backup has failed its verification"
    # A restore can choose other storages.
    yield from start_obstacles(cluster, guest, backup.readers, Need.STORAGE, Need.KEY)
