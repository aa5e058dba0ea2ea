"""Find a node's usable replica of a guest: the latest replication snapshot that all of the guest's disks share.

Replication copies one disk after another, so an interrupted run leaves some disks newer than others. Only a snapshot
that all disks share is a state that the guest was ever in. The snapshots of any job qualify: their names contain the
job and the start time of the run, and they may have arrived in the stream of another job.

A replica has only the VMID in its name, and it outlives its guest after ``qm destroy --purge`` or ``pvesr delete
--keep``. It may therefore belong to an earlier guest with the same VMID.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass
from functools import lru_cache

from pvefleet.core.formatting import span
from pvefleet.core.program import PROGRAM
from pvefleet.features.guests.needs import Needs
from pvefleet.model.replicas.target_only import Pool

_REPLICATION = re.compile(r"__replicate_(?P<job>[1-9][0-9]{2,8}-[0-9]{1,9})_(?P<time>[0-9]{1,12})__")


def replication_time_of(snapshot: str) -> int | None:
    """Return the Unix time at which the replication run that made *snapshot* began; None for other snapshots."""
    match = _REPLICATION.fullmatch(snapshot)
    return int(match["time"]) if match else None


def latest_common_snapshot(held: Sequence[frozenset[str] | set[str]]) -> tuple[int, str] | None:
    """Return the time and name of the latest replication snapshot that is in every set, or None."""
    common = held[0].intersection(*held[1:]) if held else ()
    return max(((moment, name) for name in common if (moment := replication_time_of(name)) is not None), default=None)


@dataclass(frozen=True, slots=True)
class Replica:
    """A node's replica of a guest's local disks.

    Attributes:
        problem: a clause that says why the replica is unusable; empty if it is usable.
        synced_at: the Unix time at which the latest run that reached all disks began; None without local disks.
        taken_at: when the last snapshot of that run was actually taken, if that was later than *synced_at*.
        newer_datasets: the datasets with data newer than *synced_at*, which a rollback discards.
        modified_datasets: the datasets that were modified since. Replication never does that, so the guest ran on this
            node, or an operator changed them.
        unverified_datasets: the file systems that may have been modified, or only read or mounted.
        newer_snapshots: the snapshots after *snapshot* that an operator or another tool has taken.
        of_earlier_guest: the *problem* is that the replica belongs to an earlier guest with the same VMID.
    """

    problem: str = ""
    synced_at: int | None = None
    snapshot: str = ""
    taken_at: int | None = None
    newer_datasets: tuple[str, ...] = ()
    modified_datasets: tuple[str, ...] = ()
    unverified_datasets: tuple[str, ...] = ()
    newer_snapshots: tuple[str, ...] = ()
    of_earlier_guest: bool = False


NO_REPLICA = Replica("no replica of the guest's disks")


def is_of_earlier_guest(guest: Needs, synced_at: int, *, now: float) -> bool:
    """Return whether a replica is known to be older than the guest.

    *now* is the Unix time up to which the guest's node can have run. A later creation time comes from a wrong clock,
    and proves nothing.
    """
    return synced_at < guest.created <= now


def replica_of(guest: Needs, pool: Pool, *, now: float, replication_disabled: bool = False) -> Replica:
    """Return the replica of a guest's local disks in a node's *pool*. *now* is as for :func:`is_of_earlier_guest`.

    *replication_disabled* means that replication to the node is disabled, so the guest may have run there. Then writes
    of unknown cause count as a modification, and so does a newest snapshot that replication did not create.
    """
    disks = guest.disks
    if not disks:
        return Replica()
    datasets = pool.datasets
    missing = [disk.key for disk in disks if disk.dataset not in datasets]
    if missing:
        if unavailable := pool.unavailable(disk.dataset for disk in disks):
            return Replica(unavailable.explanation)
        return (
            NO_REPLICA if len(missing) == len(disks) else Replica(f"the replica is missing disk {', '.join(missing)}")
        )
    disk_snapshots = [pool.snapshots.get(disk.dataset, ()) for disk in disks]
    latest = latest_common_snapshot([{entry.name for entry in snapshots} for snapshots in disk_snapshots])
    if latest is None:
        return Replica("the replica's disks have no replication snapshot in common")
    moment, snapshot = latest
    if is_of_earlier_guest(guest, moment, now=now):
        problem = (
            f"the replica belongs to an earlier guest with VMID {guest.vmid}: it was last updated "
            f"{span(guest.created - moment)} before this guest was created"
        )
        return Replica(problem, of_earlier_guest=True)
    behind, written = [], []
    unverified: list[str] = []
    newer: set[str] = set()
    for disk, snapshots in zip(disks, disk_snapshots, strict=True):
        changed, newest = pool.has_changed(disk.dataset), snapshots[-1].name
        if changed or (replication_disabled and (changed is None or replication_time_of(newest) is None)):
            written.append(disk.dataset)
        elif changed is None:
            # A rollback would discard the writes, which needs the operator's consent.
            (unverified if newest == snapshot else written).append(disk.dataset)
        if newest != snapshot:
            behind.append(disk.dataset)
            names = [entry.name for entry in snapshots]
            newer.update(name for name in names[names.index(snapshot) :] if replication_time_of(name) is None)
    taken = max(entry.created for snapshots in disk_snapshots for entry in snapshots if entry.name == snapshot)
    return Replica(
        synced_at=moment,
        snapshot=snapshot,
        taken_at=taken if taken > moment else None,
        newer_datasets=tuple(behind),
        modified_datasets=tuple(written),
        unverified_datasets=tuple(unverified),
        newer_snapshots=tuple(sorted(newer)),
    )


def identity_doubt(
    guest: Needs, replica: Replica, node: str, *, is_job_target: bool, jobs: Collection[str], known_since: int
) -> str:
    """Return why a usable replica on *node* may belong to an earlier guest, or an empty string if nothing suggests so.

    A job explains a replica if it replicates to the node, or if it created the replica before its target changed.
    *jobs* are the IDs of the jobs that may have done the latter. The guest certainly existed at *known_since*.
    """
    match = _REPLICATION.fullmatch(replica.snapshot)
    if match is None or replica.synced_at is None:
        return ""
    if replica.synced_at < guest.created:
        cause = "it is older than the guest's creation time, although that time comes from a clock that was ahead"
    elif replica.synced_at < guest.registered:
        cause = f"it was last updated {span(guest.registered - replica.synced_at)} before this guest was registered"
    elif not is_job_target and match["job"] not in jobs:
        cause = f"the guest has no replication job to {node}"
    elif replica.synced_at < known_since:
        cause = "the guest's configuration is newer, and nothing shows that its replication job has ever succeeded"
    else:
        return ""
    return f"the replica on {node} may belong to an earlier guest with VMID {guest.vmid}: {cause}"


def outdated_config_notes(guest: Needs, pool: Pool) -> Iterator[str]:
    """Yield the configuration changes that are newer than the replica, each with its fix.

    The guest starts regardless. But deleting a snapshot that exists only in the configuration fails and leaves a lock.
    """
    memories = dict(guest.ram_states)
    for name in guest.snapshots:
        if any(all(snapshot.name != name for snapshot in pool.snapshots.get(disk.dataset, ())) for disk in guest.disks):
            yield (
                f"snapshot {name} is missing on a disk of the replica; check it after the failover: "
                f"{PROGRAM} snapshot.orphans --guests {guest.vmid}"
            )
        elif name in memories and memories[name] not in pool.datasets:
            yield (
                f"snapshot {name} cannot be rolled back because its RAM state is not in the replica; to delete it: "
                f"{PROGRAM} snapshot.delete {guest.vmid} {name}"
            )
    for disk in guest.disks:
        found = pool.datasets.get(disk.dataset)
        configured = bytes_of(disk.size)
        # Proxmox VE rounds the size of a zvol up to a whole MiB, but records the requested size.
        if found and found.volsize and configured and not 0 <= found.volsize - configured < 2**20:
            rescan = "qm disk rescan" if guest.type == "qemu" else "pct rescan"
            size = f"{found.volsize / 2**30:g}G" if found.volsize >= 2**30 else f"{found.volsize / 2**20:g}M"
            yield (
                f"{disk.key} was resized after the last replication, and the replica has {size}; update the "
                f"configuration: {rescan} --vmid {guest.vmid}"
            )


@lru_cache(maxsize=1024)
def bytes_of(size: str) -> int | None:
    """Convert a Proxmox VE size such as ``32G`` to bytes. Return None if *size* is invalid."""
    match = re.fullmatch(r"([0-9]+(?:\.[0-9]+)?)([KMGT]?)", size)
    return int(float(match[1]) * 1024 ** " KMGT".index(match[2] or " ")) if match else None
