"""Select the snapshots to delete, and check them before the deletion."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from fnmatch import fnmatchcase

from parsers.guest_conf import GuestSnapshot
from pvefleet.core.finding import Finding
from pvefleet.core.findings.kind import Kind
from pvefleet.core.findings.snapshots import (
    DELETION_BLOCKERS_UNKNOWN,
    DELETION_IMPOSSIBLE,
    DISKS_LACK_SNAPSHOT,
    GUEST_WITHOUT_DISKS,
    REPLICA_HOLDS_UNKNOWN,
    REPLICATION_BLOCKS_DELETION,
    REPLICATION_RUNS_FIRST,
    SNAPSHOT_NEEDS_FORCE,
    VMS_PAUSE_DURING_DELETION,
)
from pvefleet.core.formatting import listed
from pvefleet.core.node_runtime.allow_list.guests import asks_to_keep
from pvefleet.core.storage.operations import has_internal_snapshots
from pvefleet.features.guests.replicas.lost_disks import guests_without_disks
from pvefleet.features.guests.replicas.snapshot_disks import (
    datasets_without_snapshot,
    jobs_to_run_first,
    snapshots_on_all_disks,
)
from pvefleet.features.guests.storages import volumes_of
from pvefleet.features.replication.run_checks import last_failure, run_blocker_findings
from pvefleet.features.snapshots import volume_orphans
from pvefleet.features.snapshots.clocks import prune_clock
from pvefleet.features.snapshots.listing import snapshot_origin, walk_snapshot_tree
from pvefleet.features.snapshots.naming import AUTO, label_of
from pvefleet.features.snapshots.prerequisites import deletion_obstacles
from pvefleet.features.snapshots.references import deletion_blockers
from pvefleet.features.snapshots.report import SnapshotOrigin
from pvefleet.features.snapshots.retention import DatedSnapshot, Keep, expired_snapshots
from pvefleet.features.snapshots.saved_ram import can_save_ram
from pvefleet.model.cached_per_facts import cached_per_facts
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests.guest import Guest
from pvefleet.model.replicas.jobs import JobPlace

_PRUNABLE_ORIGINS = frozenset({SnapshotOrigin.MANUAL, SnapshotOrigin.AUTOMATIC})
_HALF_DELETED = "delete"


@dataclass(frozen=True, slots=True)
class Series:
    """Selects the snapshots to prune.

    Attributes:
        label: select generated names with this label. If empty, select generated names without a label.
        match: select names that match this glob pattern instead, regardless of origin. If empty, *label* is used.
    """

    label: str = ""
    match: str = ""

    @property
    def pattern(self) -> str:
        """The names of the series, for a message."""
        return self.match or "-".join(filter(None, (AUTO, self.label, "DATE")))

    def has_name(self, name: str) -> bool:
        """Check whether the snapshot name *name* belongs to the series."""
        return fnmatchcase(name, self.match) if self.match else label_of(name) == self.label

    def has(self, snapshot: GuestSnapshot) -> bool:
        """Check whether a non-internal snapshot is in the series.

        A snapshot is never in the series if a line of its description starts with ``keep``.
        """
        return self.has_name(snapshot.name) and not asks_to_keep(snapshot.description)


def snapshots_outside(series: Series, guest: Guest) -> list[str]:
    """Return the snapshots of *guest* that another ``--match`` or ``--label`` could select."""
    names = (snapshot.name for snapshot in guest.known_snapshots)
    return [
        name for name in names if snapshot_origin(guest.type, name) in _PRUNABLE_ORIGINS and not series.has_name(name)
    ]


def snapshots_to_prune(
    cluster: Cluster, guest: Guest, series: Series, keep: Keep, *, now: int, coming: str = ""
) -> tuple[str, ...]:
    """Return the names of the guest's snapshots to prune, oldest first.

    An interrupted deletion is resumed. The newest snapshot that can be rolled back to is never pruned. Nor is the
    parent of the guest's current state, which is the latest snapshot even if a clock was wrong.

    Args:
        now: the time of the command by the workstation's clock. Ages are counted by the nodes' clocks.
        coming: the name of a snapshot of the series that is taken first and counts toward the rules, or empty.
    """
    clock = prune_clock(cluster, guest.node, now)
    if guest.conf is None or clock is None:
        return ()
    snapshots = [snapshot for snapshot, _, _ in walk_snapshot_tree(guest.conf)]
    # An incomplete or partly deleted snapshot cannot be rolled back to, so it counts toward no rule.
    complete = [snapshot for snapshot in snapshots if is_restore_point(guest.type, snapshot)]
    # Nor does a snapshot from the future, which was taken while a clock was wrong.
    usable = [snapshot for snapshot in complete if _time_of(snapshot) <= clock.future]
    dated, newest_other = _split_by_series(usable, series)

    is_coming = bool(coming) and all(snapshot.name != coming for snapshot in snapshots)
    if is_coming:
        times = [int(clock.node_time), *(snapshot.at for snapshot in dated)]
        dated.append(DatedSnapshot(coming, max(times)))
    zone = cluster.time_zone
    expired = expired_snapshots(dated, keep, now=clock.age_reference, zone=zone, newest=newest_other)

    if expired and not is_coming:
        protected = (_last_usable(cluster, guest, usable), guest.conf.get("parent"))
        expired = tuple(name for name in expired if name not in protected)
    half_deleted = [
        snapshot.name
        for snapshot in snapshots
        if _is_interrupted_prune(guest.type, snapshot, series, keep, now=clock.age_reference)
    ]
    return (*half_deleted, *expired)


def _time_of(snapshot: GuestSnapshot) -> int:
    """Return when the snapshot was taken; 0 if that is unknown."""
    return snapshot.snaptime or 0


def _split_by_series(snapshots: Iterable[GuestSnapshot], series: Series) -> tuple[list[DatedSnapshot], int]:
    """Return the snapshots to which the rules apply, and the time of the newest other snapshot."""
    dated, newest_other = [], 0
    for snapshot in snapshots:
        # No rule applies to a snapshot without a time, because its age is unknown.
        if series.has(snapshot) and snapshot.snaptime is not None:
            dated.append(DatedSnapshot(snapshot.name, snapshot.snaptime))
        else:
            newest_other = max(newest_other, _time_of(snapshot))
    return dated, newest_other


def _is_interrupted_prune(guest_type: str, snapshot: GuestSnapshot, series: Series, keep: Keep, *, now: float) -> bool:
    """Return whether the snapshot is partly deleted, and this prune could have selected it."""
    if snapshot.snapstate != _HALF_DELETED or not series.has(snapshot):
        return False
    if snapshot_origin(guest_type, snapshot.name) not in _PRUNABLE_ORIGINS:
        return False
    return keep.older_than is None or _time_of(snapshot) < now - keep.older_than


def is_restore_point(guest_type: str, snapshot: GuestSnapshot) -> bool:
    """Return whether the snapshot is complete, and is not one that Proxmox VE removes by itself."""
    return snapshot.snapstate is None and snapshot_origin(guest_type, snapshot.name) in _PRUNABLE_ORIGINS


def _last_usable(cluster: Cluster, guest: Guest, complete: Sequence[GuestSnapshot]) -> str:
    """Return the newest snapshot that all disks have. After a failover to an older replica, the latest are missing."""
    for snapshot in sorted(complete, key=_time_of, reverse=True):
        if not datasets_without_snapshot(cluster, guest, snapshot):
            return snapshot.name
    return ""


@cached_per_facts
def snapshots_needing_force(cluster: Cluster, guest: Guest, names: tuple[str, ...]) -> Mapping[str, tuple[Kind, str]]:
    """Return those of the snapshots *names* that need a forced deletion, each with the finding kind and the reason."""
    by_name = {snapshot.name: snapshot for snapshot in guest.known_snapshots}
    selected = [by_name[name] for name in names if name in by_name]
    complete = snapshots_on_all_disks(cluster, guest, selected)
    reasons = {}
    for snapshot in selected:
        if reason := _force_reason(cluster, guest, snapshot, complete):
            reasons[snapshot.name] = reason
    return reasons


def _force_reason(
    cluster: Cluster, guest: Guest, snapshot: GuestSnapshot, complete: Collection[str]
) -> tuple[Kind, str] | None:
    name = snapshot.name
    if snapshot.snapstate == "prepare":
        return SNAPSHOT_NEEDS_FORCE, f"snapshot {name} of guest {guest.vmid} is incomplete"
    on_zfs = () if name in complete else datasets_without_snapshot(cluster, guest, snapshot)
    missing_on = (*on_zfs, *volume_orphans.volumes_missing_snapshot(cluster, guest, snapshot))
    if not missing_on:
        return None
    return (
        DISKS_LACK_SNAPSHOT,
        f"snapshot {name} of guest {guest.vmid} is missing on {', '.join(missing_on)} ({guest.node})",
    )


def removal_findings(
    cluster: Cluster, deletions: Sequence[tuple[Guest, tuple[str, ...]]], *, after_snapshot: bool = False
) -> Iterator[Finding]:
    """Yield findings for the risks and prerequisites of deleting these snapshots, possibly after taking a new one."""
    pausing = [str(guest.vmid) for guest, names in deletions if names and may_pause(cluster, guest)]
    if pausing:
        message = f"these VMs may pause while their qcow2 snapshots are deleted: {', '.join(pausing)}"
        yield VMS_PAUSE_DURING_DELETION.finding(cluster.name or "cluster", message, guests=",".join(pausing))
    yield from _unchecked_findings(cluster, deletions)
    for guest, names in deletions:
        blockers = deletion_blockers(cluster, guest, names)
        for obstacle in dict.fromkeys(
            deletion_obstacles(cluster, guest, names, after_snapshot=after_snapshot).values()
        ):
            message = f"cannot delete snapshots of guest {guest.vmid}: {obstacle.why}"
            yield DELETION_IMPOSSIBLE.finding(str(guest.vmid), message, fix=obstacle.fix)
        for findings in blockers.findings.values():
            yield from findings
        if lost := guests_without_disks(cluster).get(guest.vmid):
            message = f"disks of guest {guest.vmid} are missing on {guest.node}: {', '.join(lost.missing)}"
            yield GUEST_WITHOUT_DISKS.finding(str(guest.vmid), message)
        for name, (kind, reason) in snapshots_needing_force(cluster, guest, names).items():
            yield kind.finding(f"{guest.vmid}/{name}", reason)
        if names and not blockers.unknown:
            for place in jobs_to_run_first(cluster, guest):
                yield _replication_finding(cluster, guest, place)


def _replication_finding(cluster: Cluster, guest: Guest, place: JobPlace) -> Finding:
    """Return the finding for a job that must run before the guest's snapshots can be deleted."""
    requirement = f"snapshots of guest {guest.vmid} can be deleted only after replication"
    if obstacle := why_job_cannot_run(cluster, place):
        return REPLICATION_BLOCKS_DELETION.finding(place.job, f"{requirement}, but {obstacle.message}")
    if failure := last_failure(cluster.replication, place):
        return REPLICATION_BLOCKS_DELETION.finding(place.job, f"{requirement}, but job {place.job} fails", (failure,))
    message = f"replication job {place.job} will be run before the snapshots are deleted"
    return REPLICATION_RUNS_FIRST.finding(place.job, message)


def _unchecked_findings(cluster: Cluster, deletions: Sequence[tuple[Guest, tuple[str, ...]]]) -> Iterator[Finding]:
    """Yield one finding for each node on which disks or replicas could not be checked."""
    owners: dict[str, dict[int, str]] = {}
    targets: set[str] = set()
    for guest, names in deletions:
        blockers = deletion_blockers(cluster, guest, names)
        targets.update(blockers.unread_replicas)
        if blockers.unknown:
            owners.setdefault(guest.node, {})[guest.vmid] = blockers.unknown
    for node, reasons in owners.items():
        message = f"the snapshots of these guests could not be checked on their disks: {listed(list(reasons))}"
        yield DELETION_BLOCKERS_UNKNOWN.finding(node, message, sorted(set(reasons.values())))
    yield from map(unread_replica_finding, sorted(targets))


def unread_replica_finding(node: str) -> Finding:
    """Return the finding for a replication target whose holds and clones are unknown."""
    return REPLICA_HOLDS_UNKNOWN.finding(node, f"the replicas on {node} could not be checked for ZFS holds and clones")


def why_job_cannot_run(cluster: Cluster, place: JobPlace) -> Finding | None:
    """Return the finding that explains why a replication job cannot run, or None."""
    job = cluster.replication.jobs_by_id[place.job]
    return next(run_blocker_findings(cluster.replication, job, place.owner), None)


def may_pause(cluster: Cluster, guest: Guest) -> bool:
    """Check whether *guest* is a running VM with internal qcow2 snapshots. Such a VM pauses while one is deleted."""
    storages = cluster.storages.or_else({})
    if guest.conf is None or not can_save_ram(guest):
        return False
    return any(
        storage in storages and has_internal_snapshots(storages[storage], name)
        for storage, name in volumes_of(guest.conf)
    )
