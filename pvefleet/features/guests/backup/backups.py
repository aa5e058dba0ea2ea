"""The newest backup of each guest, the jobs that cover it and its failed backups.

``cluster.check``, its metrics and the runbooks share this judgement.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from enum import StrEnum

from parsers.storage_cfg import Storage
from pvefleet.core.grouping import grouped
from pvefleet.facts.backup.backups import BACKUP_LIST, BACKUPS, BackupScope, RestorePoint, Verification
from pvefleet.facts.backup.jobs import BackupAttempt, BackupJob
from pvefleet.facts.demand import if_polled
from pvefleet.facts.observation import Seen
from pvefleet.features.guests.sources.archive_configs import excluded_disks
from pvefleet.model.cached_per_facts import cached_per_facts
from pvefleet.model.cluster import Cluster
from pvefleet.model.copies.restore_points import ListingGap, RestorePoints, restore_points
from pvefleet.model.guests.guest import Guest
from pvefleet.model.guests.identity import creation_time
from pvefleet.model.node import ClusterNode
from pvefleet.model.replicas.volumes import first_volume, is_volume

_ONE_OFF_FAILURE_SECONDS = 7 * 86400
"""How long the failure of a backup is reported if no job will repeat that backup."""


class BackupState(StrEnum):
    """What is known about a guest's newest backup."""

    KNOWN = "known"
    NONE = "none"
    UNKNOWN = "unknown"


@dataclass(frozen=True, slots=True)
class BackupTime:
    """The time of a guest's newest backup.

    Attributes:
        taken: the start of the newest backup that was found, in seconds since the epoch; None if none was found. If
            *state* is UNKNOWN, a newer backup may exist.
        gaps: the reasons why *state* is UNKNOWN.
    """

    state: BackupState
    taken: int | None = None
    gaps: tuple[ListingGap, ...] = ()


@dataclass(frozen=True, slots=True)
class Coverage:
    """The backup jobs that select one guest.

    Attributes:
        active: the jobs that back up the guest.
        inactive: the jobs that are disabled, or restricted to another node.
        certain: false if the jobs, or the pools that they select, could not be read.
        problems: for each other job, why its storage cannot receive the guest's backup.
    """

    active: tuple[BackupJob, ...]
    inactive: tuple[BackupJob, ...]
    certain: bool
    problems: tuple[str, ...] = ()

    @property
    def is_uncovered(self) -> bool:
        """Whether it is certain that no job backs up the guest."""
        return self.certain and not self.active


@if_polled()
def backup_scope(cluster: Cluster) -> BackupScope:
    """Return BACKUPS if it was polled, and otherwise the cheaper BACKUP_LIST."""
    return BACKUPS if cluster.was_polled(lambda node: node.newest_backups) else BACKUP_LIST


@if_polled()
def newest_backups(
    cluster: Cluster, *, excluded_node: str = "", excluded_storages: Collection[str] = ()
) -> dict[int, tuple[str, RestorePoint]]:
    """Return a node and the newest backup by VMID, from the :func:`backup_scope`.

    Backups that only *excluded_node* lists are ignored, and so are those on *excluded_storages*.
    """
    scope = backup_scope(cluster)
    # A node that has left the listing of a shared storage to another node can read it if the storage is active.
    delegating = grouped(
        (storage, node.name)
        for node in cluster.responding_nodes
        for storage in node[scope].map(lambda listed: listed.delegated).or_else(())
        if storage in node.free_space.or_else({})
    )
    newest: dict[int, tuple[str, RestorePoint]] = {}
    for point in _own_points(cluster, scope):
        nodes = (*point.nodes, *delegating.get(point.storage, ()))
        readers = [node for node in nodes if node != excluded_node]
        if readers and point.storage not in excluded_storages and point.vmid not in newest:
            newest[point.vmid] = readers[0], replace(point, nodes=nodes)
    return newest


def disks_outside_backup(guest: Guest) -> dict[str, str]:
    """Return the volume or host path of each disk and mount point whose data vzdump skips, by option."""
    if guest.conf is None:
        return {}
    excluded = excluded_disks(guest.type, guest.conf)
    volumes = ((key, first_volume(value)) for key, value in guest.conf.options if is_volume(key))
    return {key: name for key, name in volumes if key in excluded or (key.startswith("mp") and name.startswith("/"))}


def backup_times(cluster: Cluster) -> dict[int, BackupTime]:
    """Return the time of each guest's newest backup by VMID. Without BACKUP_LIST in *cluster*, all are unknown."""
    found = _listed(cluster, BACKUP_LIST)
    newest = {point.vmid: point.taken for point in reversed(_undamaged_points(cluster))}
    undated = {vmid for _, vmid, _ in found.undated}
    times = {}
    for vmid, coverage in job_coverage(cluster).items():
        reasons = []
        for job in coverage.active:
            # A hook script may enable the storage only while the job runs.
            if job.storage in found.disabled:
                reasons.append(f"storage {job.storage} of job {job.id} is disabled and could not be listed")
            elif job.dumpdir and not job.storage:
                reasons.append(f"job {job.id} writes to {job.dumpdir}, which is not a storage")
        if vmid in undated:
            reasons.append("a storage lists backups whose names contain no time")
        gaps = (*found.gaps, *(ListingGap("", "", reason) for reason in reasons))
        state = BackupState.KNOWN if vmid in newest else BackupState.NONE
        times[vmid] = BackupTime(BackupState.UNKNOWN if gaps else state, newest.get(vmid), gaps)
    return times


def oldest_listing_time(cluster: Cluster) -> int | None:
    """Return the time up to which the listings of BACKUP_LIST are complete."""
    return _listed(cluster, BACKUP_LIST).listed_at


@cached_per_facts
def job_coverage(cluster: Cluster) -> Mapping[int, Coverage]:
    """Return the jobs of each guest by VMID.

    Unlike Proxmox VE's list of guests without a backup job, this counts neither a disabled job nor, if storage.cfg was
    read, a job whose storage cannot receive the guest's backup.
    """
    members, guests = cluster.membership, cluster.guests
    if members.peers:
        main = members.main.viewers if members.main else ()
        return _coverage(cluster, sorted(cluster.inside_nodes, key=lambda node: node.name not in main), guests)
    # Each standalone node has its own jobs.
    coverage = dict.fromkeys((guest.vmid for guest in guests), Coverage((), (), certain=False))
    for node in cluster.responding_nodes:
        coverage |= _coverage(cluster, (node,), [guest for guest in guests if guest.node == node.name])
    return coverage


def _coverage(cluster: Cluster, readers: Sequence[ClusterNode], guests: Sequence[Guest]) -> dict[int, Coverage]:
    """Return the jobs of *guests* according to the first of *readers* that could read them."""
    jobs = Seen.first_read("the backup jobs", (node.backup_jobs for node in readers)).or_none
    inventory = cluster.guest_inventory
    certain = jobs is not None and (inventory.pools is not None or not any(job.pool and job.enabled for job in jobs))
    # Indexed, because some clusters have one job for each guest.
    by_member: dict[str | int, list[BackupJob]] = {}
    for job in jobs or ():
        members = (job.pool,) if job.pool else job.vmids
        for member in members:
            by_member.setdefault(member, []).append(job)
    for_all = [job for job in jobs or () if job.all_guests and not job.pool and not job.vmids]
    names = cluster.names
    storages = cluster.storages.or_else({})

    def coverage_of(guest: Guest) -> Coverage:
        selecting = [*by_member.get(guest.vmid, ()), *by_member.get(guest.pool.or_else(""), ())]
        selecting += (job for job in for_all if guest.vmid not in job.excluded)
        owner = names.in_cluster(guest.node)
        scheduled = {job: _storage_problem(job, owner, storages) for job in selecting if _runs_on(job, owner)}
        return Coverage(
            active=tuple(job for job, problem in scheduled.items() if not problem),
            inactive=tuple(job for job in selecting if job not in scheduled),
            certain=certain,
            problems=tuple(filter(None, scheduled.values())),
        )

    return {guest.vmid: coverage_of(guest) for guest in guests}


def _runs_on(job: BackupJob, node: str) -> bool:
    return job.enabled and job.node in ("", node)


def _storage_problem(job: BackupJob, node: str, storages: Mapping[str, Storage]) -> str:
    """Return why vzdump on *node* rejects the job's storage, or an empty string.

    A hook script may add or enable a storage only while the job runs, so a missing or disabled one is no proof.
    """
    storage = storages.get(job.storage)
    if storage is None:
        return ""
    if storage.nodes and node not in storage.nodes:
        return f"job {job.id} writes to storage {storage.id}, which is not available on {node}"
    if storage.content and "backup" not in storage.content:
        return f"job {job.id} writes to storage {storage.id}, which does not allow backups"
    return ""


def failed_backups(cluster: Cluster, now: float) -> dict[int, tuple[str, BackupAttempt]]:
    """Return the node and the newest failed attempt by VMID, unless a later backup has made up for it.

    If a job writes to the storage of the failed attempt, only a backup on that storage counts: a working local job must
    not hide a broken off-site job.
    """
    coverage = job_coverage(cluster)
    succeeded: dict[tuple[int, str], int] = {}
    for vmid, storage, time in _successes(cluster):
        for key in ((vmid, storage), (vmid, "")):
            succeeded[key] = max(time, succeeded.get(key, 0))
    failed: dict[int, tuple[str, BackupAttempt]] = {}
    for vmid, node, attempt in sorted(_failures(cluster), key=lambda failure: failure[2].ended):
        if vmid not in coverage:
            continue
        repeated = _is_job_target(coverage[vmid], attempt.storage)
        last_success = succeeded.get((vmid, attempt.storage if repeated else ""), 0)
        # A task can fail after its last guest, for example in a hook. Its own backups do not make up for that.
        made_up = last_success > attempt.ended if attempt.vmid is None else last_success >= attempt.ended
        if not made_up and (repeated or now - attempt.ended <= _ONE_OFF_FAILURE_SECONDS):
            failed[vmid] = node, attempt
    return failed


def _successes(cluster: Cluster) -> Iterator[tuple[int, str, int]]:
    """Yield the VMID, storage and time of each backup that a task log or a listing shows."""
    for node in cluster.inside_nodes:
        for attempt in node.backup_attempts.or_else(()):
            if attempt.vmid is not None and not attempt.error:
                yield attempt.vmid, attempt.storage, attempt.ended
    for point in _undamaged_points(cluster):
        yield point.vmid, point.storage, point.taken


def _failures(cluster: Cluster) -> Iterator[tuple[int, str, BackupAttempt]]:
    """Yield the VMID, node and attempt of each failure."""
    coverage = job_coverage(cluster)
    owned = grouped((guest.node, guest.vmid) for guest in cluster.guests)
    created = {guest.vmid: creation_time(guest.conf) if guest.conf else 0 for guest in cluster.guests}
    for node in cluster.inside_nodes:
        attempts = node.backup_attempts.or_else(())
        for attempt in attempts:
            if attempt.vmid is None:
                # The task named no guest. It failed for all guests of the node that have a job for its storage, until
                # a later task could use that storage.
                later = (other for other in attempts if other.vmid and not other.error and other.ended > attempt.ended)
                if not any(attempt.storage in ("", other.storage) for other in later):
                    vmids = (
                        vmid for vmid in owned.get(node.name, ()) if _is_job_target(coverage[vmid], attempt.storage)
                    )
                    yield from ((vmid, node.name, attempt) for vmid in vmids if created[vmid] <= attempt.ended)
            elif attempt.error:
                yield attempt.vmid, node.name, attempt


def _is_job_target(coverage: Coverage, storage: str) -> bool:
    return any(storage in ("", job.storage) for job in coverage.active)


@if_polled()
def _listed(cluster: Cluster, scope: BackupScope) -> RestorePoints:
    if all(scope in node.sections for node in cluster.nodes):
        return restore_points(cluster, scope)
    return RestorePoints({}, (ListingGap("", "", "the backup storages were not listed"),))


def _own_points(cluster: Cluster, scope: BackupScope) -> Iterator[RestorePoint]:
    """Yield each guest's backups, newest first. A container's backup does not count for a VM, or the reverse."""
    types = {guest.vmid: guest.type for guest in cluster.guests}
    for vmid, points in _listed(cluster, scope).by_vmid.items():
        yield from (point for point in points if types.get(vmid, point.type) == point.type)


def _undamaged_points(cluster: Cluster) -> list[RestorePoint]:
    return [point for point in _own_points(cluster, BACKUP_LIST) if point.verification is not Verification.FAILED]
