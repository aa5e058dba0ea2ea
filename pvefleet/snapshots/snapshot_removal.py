"""Which snapshots are to be deleted, and what has to be known before that."""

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
    """Which snapshots a pruning is about.

    Attributes:
        label: those of ours with this label; without one, those without any.
        match: instead, those whose name this pattern matches, whoever made them; empty where it goes by label.
    """

    label: str = ""
    match: str = ""

    def has(self, snapshot: GuestSnapshot) -> bool:
        """Is a snapshot of people's one of them? Never one whose description has a line that begins with ``keep``."""
        mine = fnmatchcase(snapshot.name, self.match) if self.match else label_of(snapshot.name) == self.label
        lines = snapshot.description.splitlines() if mine else ()
        return mine and not any(line.strip().lower().startswith("keep") for line in lines)


def pruned(
    facts: ClusterFacts, guest: Guest, series: Series, keep: Keep, *, now: float, coming: str = ""
) -> tuple[str, ...]:
    """Return which snapshots of a guest go, the oldest first.

    A deletion that has begun is taken up again. The newest one that can be gone back to never goes.

    Args:
        facts: with REPLICATION, for the zone in which days begin, and ZFS.
        now: seconds since the epoch.
        coming: name of a snapshot of the series that is taken first, and counts as well; empty where none is.
    """
    every = [one for one, _, _ in tree(guest.conf)] if guest.conf else []
    whole: list[GuestSnapshot] = []
    taken: list[DatedSnapshot] = []
    begun: list[str] = []
    newest = 0
    for one in every:
        # What is half made, or half deleted, is no snapshot to go back to: it counts for none.
        if one.snapstate not in (None, _HALF_DELETED) or origin(guest.type, one.name) not in _OF_PEOPLE:
            continue
        mine = series.has(one)
        if one.snapstate is None:
            whole.append(one)
            # Of one without a time nobody knows how old it is: no rule is for it.
            if mine and one.snaptime is not None:
                taken.append(DatedSnapshot(one.name, one.snaptime))
            else:
                newest = max(newest, one.snaptime or 0)
        elif mine and (keep.older_than is None or (one.snaptime or 0) < now - keep.older_than):
            begun.append(one.name)
    is_next = bool(coming) and all(one.name != coming for one in every)
    if is_next:
        taken.append(DatedSnapshot(coming, int(now)))
    going = to_delete(taken, keep, now=now, zone=zone(facts), newest=newest)
    spared = "" if is_next or not going else _last_usable(facts, guest, whole)
    return (*begun, *(name for name in going if name != spared))


def _last_usable(facts: ClusterFacts, guest: Guest, whole: Sequence[GuestSnapshot]) -> str:
    """Return the newest snapshot that all disks have. After a failover to an older copy they lack the last ones."""
    newest_first = sorted(whole, key=lambda one: one.snaptime or 0, reverse=True)
    return next((one.name for one in newest_first if not lacking(facts, guest, one)), "")


def zone(facts: ClusterFacts) -> tzinfo:
    """Return the zone of the cluster: that of the first node that says it."""
    seen = (node.replication.zone.value for node in facts.responding_nodes if node.replication)
    return next((one.zone for one in seen if one is not None), UTC)


def forced(facts: ClusterFacts, guest: Guest, names: Iterable[str]) -> Mapping[str, tuple[Kind, str]]:
    """Return those of a guest's snapshots whose deletion takes force, with the kind of finding and why."""
    # Findings and premise both ask.
    known, key = _known(facts), (guest.vmid, tuple(names))
    if key not in known:
        every = {one.name: one for one in guest.conf.snapshots} if guest.conf else {}
        meant = [every[name] for name in key[1] if name in every]
        whole = on_all_disks(facts, guest, meant)
        found = ((one.name, _forced(facts, guest, one, whole)) for one in meant)
        known[key] = {name: why for name, why in found if why}
    return known[key]


@cached_per_facts
def _known(_facts: ClusterFacts) -> dict[tuple[int, tuple[str, ...]], Mapping[str, tuple[Kind, str]]]:
    """Return what takes force, by guest and names that were asked for: nothing yet."""
    return {}


def _forced(
    facts: ClusterFacts, guest: Guest, snapshot: GuestSnapshot, whole: Collection[str]
) -> tuple[Kind, str] | None:
    name = snapshot.name
    if snapshot.snapstate == "prepare":
        return SNAPSHOT_NEEDS_FORCE, f"snapshot {name} of guest {guest.vmid} is incomplete"
    on_zfs = () if name in whole else lacking(facts, guest, snapshot)
    without = (*on_zfs, *volume_orphans.lacking(facts, guest, snapshot))
    if not without:
        return None
    return (
        DISKS_LACK_SNAPSHOT,
        f"snapshot {name} of guest {guest.vmid} is missing on {', '.join(without)} ({guest.node})",
    )


def removal_findings(facts: ClusterFacts, going: Sequence[tuple[Guest, Sequence[str]]]) -> Iterator[Finding]:
    """Yield what has to be known before these snapshots are deleted."""
    still = [str(guest.vmid) for guest, names in going if names and may_pause(facts, guest)]
    if still:
        message = f"these VMs may pause while their qcow2 snapshots are deleted: {', '.join(still)}"
        yield MACHINES_STAND_STILL.finding(facts.cluster or "cluster", message, guests=",".join(still))
    for guest, names in going:
        if gone := guests_without_disks(facts).get(guest.vmid):
            message = f"disks of guest {guest.vmid} are missing on {guest.node}: {', '.join(gone.missing)}"
            yield GUEST_WITHOUT_DISKS.finding(str(guest.vmid), message)
        for name, (kind, why) in forced(facts, guest, names).items():
            yield kind.finding(f"{guest.vmid}/{name}", why)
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
    """Return why a replication job would not run, or None."""
    job = next(one for one in view(facts).jobs if one.id == place.job)
    return next(would_not_run(view(facts), job, place.owner), None)


def may_pause(facts: ClusterFacts, guest: Guest) -> bool:
    """Does the machine run on disks that keep their snapshots inside their own file? It waits while one is deleted."""
    storages = view(facts).storages or {}
    if guest.conf is None or not has_memory(guest):
        return False
    return any(
        name.endswith(".qcow2") and storage in storages and not is_chain(storages[storage])
        for storage, name in volumes_of(guest.conf)
    )
