"""The pre-checks of a rollback: what blocks it, and what it destroys."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass
from math import inf
from shlex import join

from parsers.guest_conf import GuestSnapshot
from parsers.storage_cfg import Storage
from pvefleet.core.advice import Fix, accept_step, manual_step, native_step, pvefleet_step, remark
from pvefleet.core.errors import UsageError
from pvefleet.core.finding import Finding
from pvefleet.core.findings.snapshots import (
    FREE_SPACE_UNKNOWN,
    REPLICA_NOT_ROLLED_BACK,
    REPLICAS_ROLLED_BACK,
    ROLLBACK_BLOCKERS_UNKNOWN,
    ROLLBACK_DELETES_SNAPSHOTS,
    ROLLBACK_IMPOSSIBLE,
    ROLLBACK_STOPS_GUEST,
    ROLLBACK_WOULD_STOP_AND_FAIL,
    UNMANAGED_SNAPSHOTS_BLOCK,
)
from pvefleet.core.formatting import listed
from pvefleet.core.storage.operations import rollback_bytes, rolls_back_only_to_newest
from pvefleet.core.storage.types import is_local_zfs
from pvefleet.core.task_call import TaskCall
from pvefleet.features.guests.replicas.snapshot_disks import REPLICATION_PREFIX, jobs_of, pools_by_node, zfs_datasets
from pvefleet.features.guests.storages import volumes_of
from pvefleet.features.snapshots import references, volume_orphans
from pvefleet.features.snapshots.delete_checks import unread_replica_finding, why_job_cannot_run
from pvefleet.features.snapshots.external_tools import tools_of_snapshots
from pvefleet.features.snapshots.prerequisites import rollback_obstacles
from pvefleet.features.snapshots.unread_storages import unread_volume_findings
from pvefleet.model import cluster_health
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests.guest import PROGRAMS, Guest, GuestState
from pvefleet.model.replicas.volumes import bytes_of, first_volume, is_volume, split_properties

_GIB = 2**30


@dataclass(frozen=True, slots=True)
class BlockingSnapshots:
    """The newer snapshots that block a rollback.

    Newer snapshots block a rollback on ZFS, and on storages that keep snapshots as a volume chain.

    Attributes:
        configured: the snapshots that are in the guest's configuration, newest first.
        foreign: the others, as ``DATASET@NAME``. Replication snapshots are excluded if the guest has a replication
            job, because Proxmox VE then removes them.
    """

    configured: tuple[str, ...]
    foreign: tuple[str, ...]


def require_snapshot(guest: Guest, name: str) -> GuestSnapshot:
    """Return the guest's snapshot *name*, as typed by the operator. Raise UsageError if it is not found."""
    found = guest.known_snapshot(name)
    if found is None:
        message = f"guest {guest.vmid} has no snapshot named {name}"
        if guest.conf is None:
            message = f"the configuration of guest {guest.vmid} could not be read"
        raise UsageError(message, hint=pvefleet_step("list the snapshots", TaskCall("snapshot.list")))
    return found


def blocking_snapshots(cluster: Cluster, guest: Guest, snapshot: GuestSnapshot) -> BlockingSnapshots:
    """Return the newer snapshots that block a rollback to *snapshot*."""
    pool, storages = pools_by_node(cluster).get(guest.node), cluster.storages.or_else({})
    snaptimes = {configured.name: configured.snaptime or 0 for configured in guest.known_snapshots}
    newer = dict.fromkeys(_newer_in_config(guest, snapshot, storages), 0)
    foreign = []
    replication = cluster.replication
    may_have_job = replication.file is None or bool(replication.jobs_of(guest.vmid))
    for dataset in zfs_datasets(snapshot, storages):
        on_disk = pool.snapshots.get(dataset, ()) if pool else ()
        # If the target snapshot is missing on this dataset, no snapshot counts as newer.
        target_txg = next((disk_snapshot.txg for disk_snapshot in on_disk if disk_snapshot.name == snapshot.name), inf)
        for disk_snapshot in on_disk:
            if disk_snapshot.txg <= target_txg or (may_have_job and disk_snapshot.name.startswith(REPLICATION_PREFIX)):
                continue
            if disk_snapshot.name in snaptimes:
                newer[disk_snapshot.name] = max(disk_snapshot.txg, newer.get(disk_snapshot.name, 0))
            else:
                foreign.append(f"{dataset}@{disk_snapshot.name}")
    newest_first = sorted(newer, key=lambda name: (snaptimes[name], newer[name]), reverse=True)
    return BlockingSnapshots(tuple(newest_first), tuple(foreign))


def snapshot_datasets(cluster: Cluster, snapshot: GuestSnapshot) -> tuple[str, ...]:
    """Return the local ZFS datasets that a rollback to *snapshot* changes."""
    return zfs_datasets(snapshot, cluster.storages.or_else({}))


def why_disks_unread(cluster: Cluster, guest: Guest, snapshot: GuestSnapshot) -> str:
    """Return why blockers on the ZFS disks to roll back would go unnoticed, or an empty string."""
    if not cluster.storages.is_read:
        return "storage.cfg could not be read"
    return references.why_unread(cluster, guest.node, snapshot_datasets(cluster, snapshot))


def _newer_in_config(guest: Guest, snapshot: GuestSnapshot, storages: Mapping[str, Storage]) -> Iterator[str]:
    """Yield the newer snapshots in volume chains and on ZFS over iSCSI, according to the configuration."""
    chains = {
        (storage, name)
        for storage, name in volumes_of(snapshot)
        if storage in storages and not is_local_zfs(storages[storage])
        if rolls_back_only_to_newest(storages[storage], name)
    }
    for other in guest.known_snapshots if chains else ():
        if (other.snaptime or 0) > (snapshot.snaptime or 0) and not chains.isdisjoint(volumes_of(other)):
            yield other.name


def rollback_findings(cluster: Cluster, guest: Guest, snapshot: GuestSnapshot) -> Iterator[Finding]:
    """Yield findings for what blocks the rollback and for what it destroys."""
    subject, name = str(guest.vmid), guest.label
    writable = cluster_health.is_pmxcfs_writable(cluster, node=guest.node)
    if not writable.met:
        message = f"the rollback would stop {name} and then fail: {writable.why}"
        yield ROLLBACK_WOULD_STOP_AND_FAIL.finding(subject, message)
    if snapshot.snapstate:
        yield ROLLBACK_IMPOSSIBLE.finding(subject, f"cannot roll back {name}: snapshot {snapshot.name} is incomplete")
        return
    if obstacle := next(rollback_obstacles(cluster, guest, snapshot), None):
        yield ROLLBACK_IMPOSSIBLE.finding(subject, f"cannot roll back {name}: {obstacle.why}", fix=obstacle.fix)
        return
    if reason := why_disks_unread(cluster, guest, snapshot):
        message = f"the snapshots on the disks of {name} could not be read on {guest.node}"
        yield ROLLBACK_BLOCKERS_UNKNOWN.finding(subject, message, [reason], node=guest.node)
        return
    yield from unread_volume_findings(cluster, guest, snapshot)
    datasets = snapshot_datasets(cluster, snapshot)
    with_snapshot = dict(references.rollback_points(cluster, guest.node, datasets, snapshot.name))
    missing_on = (
        *(dataset for dataset in datasets if dataset not in with_snapshot),
        *volume_orphans.volumes_missing_snapshot(cluster, guest, snapshot),
    )
    if missing_on:
        message = (
            f"cannot roll back {name}: snapshot {snapshot.name} is missing on {', '.join(missing_on)} ({guest.node})"
        )
        yield ROLLBACK_IMPOSSIBLE.finding(subject, message)
    if guest.state is GuestState.RUNNING:
        message = f"{name} is running; the rollback stops it without a shutdown"
        yield ROLLBACK_STOPS_GUEST.finding(subject, message, node=guest.node, program=PROGRAMS[guest.type])
    newer = blocking_snapshots(cluster, guest, snapshot)
    if newer.configured:
        message = f"rolling back to {snapshot.name} deletes the newer snapshots of {name}"
        yield ROLLBACK_DELETES_SNAPSHOTS.finding(subject, message, newer.configured, snapshot=newer.configured[0])
    yield from _space_findings(cluster, guest, snapshot, deleted_first=newer.configured)
    if newer.foreign:
        yield _unmanaged_finding(guest, newer.foreign)
    yield from references.rollback_blocker_findings(
        cluster, guest, datasets, snapshot.name, deleted_first=newer.configured
    )
    yield from map(unread_replica_finding, references.unread_replicas(cluster, guest, datasets))
    for place in jobs_of(cluster, guest):
        stuck = why_job_cannot_run(cluster, place)
        if stuck:
            yield REPLICA_NOT_ROLLED_BACK.finding(place.job, stuck.message)
        else:
            yield REPLICAS_ROLLED_BACK.finding(place.job, f"the replica of {name} on {place.target} is rolled back too")


def _unmanaged_finding(guest: Guest, snapshots: Sequence[str]) -> Finding:
    """Return the finding for newer *snapshots*, given as ``DATASET@NAME``, that are not in the configuration."""
    name = guest.label
    message = f"cannot roll back {name}: its disks have newer snapshots unknown to Proxmox VE"
    fix: Fix = ()
    if tools := tools_of_snapshots(snapshot.partition("@")[2] for snapshot in snapshots):
        message += f", including those of {listed(tools)}"
        fix = (
            remark("These snapshots may be the only restore points, or the base of the next transfer to a standby"),
            manual_step("restore the guest from a backup instead", condition="To keep them"),
            manual_step("pause the tool and delete the listed snapshots manually", condition="Otherwise"),
            native_step(
                "Review them on {node}", "zfs list -t snapshot -o name,creation,used {datasets}", node="{node}"
            ),
        )
    datasets = sorted({snapshot.partition("@")[0] for snapshot in snapshots})
    return UNMANAGED_SNAPSHOTS_BLOCK.finding(
        str(guest.vmid), message, snapshots, fix=fix, node=guest.node, datasets=datasets
    )


def _space_findings(
    cluster: Cluster, guest: Guest, snapshot: GuestSnapshot, *, deleted_first: Collection[str]
) -> Iterator[Finding]:
    """Yield a finding for each storage that lacks the space for the rollback, or whose free space is unknown.

    The snapshots in *deleted_first* release their volumes before the rollback.
    """
    storages, name = cluster.storages.value, guest.label
    free = {listing.storage: listing.free_bytes for listing in cluster.node(guest.node).volume_listings.or_else(())}
    deleted = [other for other in guest.known_snapshots if other.name in deleted_first]
    for storage in storages.values():
        # qm waits until each old volume is wiped and removed, so only one disk needs the space at a time.
        largest = max(_bytes_by_disk(storage, snapshot), default=0)
        needed = largest - sum(size for other in deleted for size in _bytes_by_disk(storage, other))
        if needed <= 0:
            continue
        why = f"storage {storage.id} has saferemove, so the rollback needs {needed / _GIB:.1f} GiB of free space"
        command = join(("vgs", storage.get("vgname") or ""))
        show = native_step(f"Show the volume group on {guest.node}", command, node=guest.node)
        available = free.get(storage.id)
        if available is None:
            accept = accept_step("SNT-W-0025:{subject}", condition="If the volume group has that much free space")
            yield FREE_SPACE_UNKNOWN.finding(storage.id, f"{why}, which could not be read", fix=(accept, show))
        elif available < needed:
            extend = manual_step("Extend the volume group, or turn off saferemove until the rollback has finished")
            message = f"cannot roll back {name}: {why}, but only {available / _GIB:.1f} GiB is free"
            yield ROLLBACK_IMPOSSIBLE.finding(str(guest.vmid), message, fix=(extend, show))


def _bytes_by_disk(storage: Storage, snapshot: GuestSnapshot) -> Iterator[int]:
    """Yield the space that each disk of *snapshot* on *storage* needs for a rollback, and frees if it is deleted."""
    for key, value in snapshot.options:
        storage_id, _, volume = first_volume(value).partition(":")
        if storage_id == storage.id and is_volume(key) and not key.startswith("unused") and "media=cdrom" not in value:
            yield rollback_bytes(storage, volume, bytes_of(split_properties(value)[1].get("size", "")) or 0)
