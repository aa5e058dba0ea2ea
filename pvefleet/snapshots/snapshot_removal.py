"""Select the snapshots to delete, and check them before the deletion."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, tzinfo
from fnmatch import fnmatchcase

from parsers.guest_conf import GuestSnapshot
from pvefleet.cluster.cached_per_facts import cached_per_facts
from pvefleet.core.finding import Finding
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.findings.kind import Kind
from pvefleet.findings.snapshots import (
    DISKS_LACK_SNAPSHOT,
    GUEST_WITHOUT_DISKS,
    MACHINES_STAND_STILL,
    REPLICATION_CANNOT_RUN_FIRST,
    REPLICATION_RUNS_FIRST,
    SNAPSHOT_NEEDS_FORCE,
)
from pvefleet.guests.guest_inventory import Guest
from pvefleet.guests.guest_storages import is_chain, volumes_of
from pvefleet.guests.lost_disks import guests_without_disks
from pvefleet.guests.replication_view import JobPlace
from pvefleet.guests.snapshot_disks import lacking, on_all_disks, runs_first, view
from pvefleet.replication.job_run import would_not_run
from pvefleet.snapshots import volume_orphans
from pvefleet.snapshots.checks import origin, tree
from pvefleet.snapshots.report import SnapshotOrigin
from pvefleet.snapshots.retention import DatedSnapshot, Keep, to_delete
from pvefleet.snapshots.snapshot_memory import has_memory
from pvefleet.snapshots.snapshot_names import label_of

_OF_PEOPLE = frozenset({SnapshotOrigin.MANUAL, SnapshotOrigin.AUTOMATIC})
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

    def has(self, snapshot: GuestSnapshot) -> bool:
        """Check whether a non-internal snapshot is in the series.

        A snapshot is never in the series if a line of its description starts with ``keep``.
        """
        matches = fnmatchcase(snapshot.name, self.match) if self.match else label_of(snapshot.name) == self.label
        lines = snapshot.description.splitlines() if matches else ()
        return matches and not any(line.strip().lower().startswith("keep") for line in lines)


def pruned(
    facts: ClusterFacts, guest: Guest, series: Series, keep: Keep, *, now: float, coming: str = ""
) -> tuple[str, ...]:
    """Return the names of the guest's snapshots to prune, oldest first.

    An interrupted deletion is resumed. The newest snapshot that can be rolled back to is never pruned.

    Args:
        facts: need REPLICATION, for the cluster's time zone, and ZFS.
        now: seconds since the epoch.
        coming: the name of a snapshot of the series that is taken first and counts toward the rules, or empty.
    """
    snapshots = [snapshot for snapshot, _, _ in tree(guest.conf)] if guest.conf else []
    complete: list[GuestSnapshot] = []
    dated: list[DatedSnapshot] = []
    half_deleted: list[str] = []
    newest = 0
    for snapshot in snapshots:
        # An incomplete or partly deleted snapshot cannot be rolled back to, so it counts toward no rule.
        if snapshot.snapstate not in (None, _HALF_DELETED) or origin(guest.type, snapshot.name) not in _OF_PEOPLE:
            continue
        in_series = series.has(snapshot)
        if snapshot.snapstate is None:
            complete.append(snapshot)
            # No rule applies to a snapshot without a time, because its age is unknown.
            if in_series and snapshot.snaptime is not None:
                dated.append(DatedSnapshot(snapshot.name, snapshot.snaptime))
            else:
                newest = max(newest, snapshot.snaptime or 0)
        elif in_series and (keep.older_than is None or (snapshot.snaptime or 0) < now - keep.older_than):
            half_deleted.append(snapshot.name)
    is_next = bool(coming) and all(snapshot.name != coming for snapshot in snapshots)
    if is_next:
        dated.append(DatedSnapshot(coming, int(now)))
    expired = to_delete(dated, keep, now=now, zone=zone(facts), newest=newest)
    spared = "" if is_next or not expired else _last_usable(facts, guest, complete)
    return (*half_deleted, *(name for name in expired if name != spared))


def _last_usable(facts: ClusterFacts, guest: Guest, whole: Sequence[GuestSnapshot]) -> str:
    """Return the newest snapshot that all disks have. After a failover to an older replica, the latest are missing."""
    newest_first = sorted(whole, key=lambda snapshot: snapshot.snaptime or 0, reverse=True)
    return next((snapshot.name for snapshot in newest_first if not lacking(facts, guest, snapshot)), "")


def zone(facts: ClusterFacts) -> tzinfo:
    """Return the cluster's time zone: that of the first node that reports one, or else UTC."""
    settings = (node.replication.zone.value for node in facts.responding_nodes if node.replication)
    return next((setting.zone for setting in settings if setting is not None), UTC)


def forced(facts: ClusterFacts, guest: Guest, names: Iterable[str]) -> Mapping[str, tuple[Kind, str]]:
    """Return those of the snapshots *names* that need a forced deletion, each with the finding kind and the reason."""
    # Cached, because both the findings and the premise need this.
    cache, key = _known(facts), (guest.vmid, tuple(names))
    if key not in cache:
        by_name = {snapshot.name: snapshot for snapshot in guest.conf.snapshots} if guest.conf else {}
        selected = [by_name[name] for name in key[1] if name in by_name]
        complete = on_all_disks(facts, guest, selected)
        found = ((snapshot.name, _forced(facts, guest, snapshot, complete)) for snapshot in selected)
        cache[key] = {name: reason for name, reason in found if reason}
    return cache[key]


@cached_per_facts
def _known(_facts: ClusterFacts) -> dict[tuple[int, tuple[str, ...]], Mapping[str, tuple[Kind, str]]]:
    """Return the cache of :func:`forced` for these facts, keyed by VMID and names. It is initially empty."""
    return {}


def _forced(
    facts: ClusterFacts, guest: Guest, snapshot: GuestSnapshot, whole: Collection[str]
) -> tuple[Kind, str] | None:
    name = snapshot.name
    if snapshot.snapstate == "prepare":
        return SNAPSHOT_NEEDS_FORCE, f"snapshot {name} of guest {guest.vmid} is incomplete"
    on_zfs = () if name in whole else lacking(facts, guest, snapshot)
    missing_on = (*on_zfs, *volume_orphans.lacking(facts, guest, snapshot))
    if not missing_on:
        return None
    return (
        DISKS_LACK_SNAPSHOT,
        f"snapshot {name} of guest {guest.vmid} is missing on {', '.join(missing_on)} ({guest.node})",
    )


def removal_findings(facts: ClusterFacts, going: Sequence[tuple[Guest, Sequence[str]]]) -> Iterator[Finding]:
    """Yield findings for the risks and prerequisites of deleting these snapshots."""
    pausing = [str(guest.vmid) for guest, names in going if names and may_pause(facts, guest)]
    if pausing:
        message = f"these VMs may pause while their qcow2 snapshots are deleted: {', '.join(pausing)}"
        yield MACHINES_STAND_STILL.finding(facts.cluster or "cluster", message, guests=",".join(pausing))
    for guest, names in going:
        if lost := guests_without_disks(facts).get(guest.vmid):
            message = f"disks of guest {guest.vmid} are missing on {guest.node}: {', '.join(lost.missing)}"
            yield GUEST_WITHOUT_DISKS.finding(str(guest.vmid), message)
        for name, (kind, reason) in forced(facts, guest, names).items():
            yield kind.finding(f"{guest.vmid}/{name}", reason)
        for place in runs_first(facts, guest) if names else ():
            stuck = stuck_job(facts, place)
            if stuck:
                message = f"snapshots of guest {guest.vmid} can be deleted only after replication, but {stuck.message}"
                yield REPLICATION_CANNOT_RUN_FIRST.finding(place.job, message)
            else:
                yield REPLICATION_RUNS_FIRST.finding(
                    place.job, f"replication job {place.job} will be run before the snapshots are deleted"
                )


def stuck_job(facts: ClusterFacts, place: JobPlace) -> Finding | None:
    """Return the finding that explains why a replication job cannot run, or None."""
    job = next(job for job in view(facts).jobs if job.id == place.job)
    return next(would_not_run(view(facts), job, place.owner), None)


def may_pause(facts: ClusterFacts, guest: Guest) -> bool:
    """Check whether *guest* is a running VM with internal qcow2 snapshots. Such a VM pauses while one is deleted."""
    storages = view(facts).storages or {}
    if guest.conf is None or not has_memory(guest):
        return False
    return any(
        name.endswith(".qcow2") and storage in storages and not is_chain(storages[storage])
        for storage, name in volumes_of(guest.conf)
    )
