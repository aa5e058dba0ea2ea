"""Check whether a guest can be replicated to a node: storage, free space, name conflicts and overwritten data.

Proxmox VE checks only the guest's own volumes when it creates a job. Any other problem shows up as a failed run.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator

from parsers.storage_cfg import Storage
from pvefleet.core.advice import Fix, accept_step
from pvefleet.core.finding import Finding
from pvefleet.core.findings.jobs import (
    ENCRYPTED_DISK_NOT_REPLICABLE,
    NOTHING_TO_REPLICATE,
    REPLICATION_CHECKS_INCOMPLETE,
    REPLICATION_OVERWRITES_DATA,
    SNAPSHOT_DELETIONS_PENDING,
    TARGET_HAS_OTHER_VOLUME,
    TARGET_WITHOUT_STORAGE,
)
from pvefleet.core.findings.storage import SHARING_UNKNOWN
from pvefleet.core.versions import version_numbers
from pvefleet.features.guests.placement.replica_space import capacity_findings
from pvefleet.features.guests.replicas import last_copy
from pvefleet.features.guests.replicas.coverage import config_command, volume_findings
from pvefleet.features.guests.steps.pending_imports import blocking_import_findings
from pvefleet.features.guests.unknown_sharing import unknown_sharing_findings
from pvefleet.model.cluster import Cluster
from pvefleet.model.nodes.releases import ENCRYPTED_SEND_SINCE
from pvefleet.model.replicas.jobs import JobPlace, effective_target
from pvefleet.model.replicas.target_only import (
    Pool,
    TargetOnlyData,
    pending_deletions,
    pool_of,
    replicated_datasets,
    target_only_data,
    target_only_data_in_pools,
    unavailable_for_guest,
)
from pvefleet.model.replicas.unavailable_pools import POOL_IS_LOST, UnavailablePool
from pvefleet.model.replicas.unconfigured import unconfigured_disk_finding
from pvefleet.model.replicas.volumes import replicated_volumes
from pvefleet.model.verdict import MET, Verdict, blocked, unmet

_PACKAGE = "libpve-storage-perl"


def why_unsendable(datasets: Iterable[str], source: tuple[str, Pool], target: tuple[str, Pool]) -> str:
    """Return a clause that says why ``zfs send`` cannot send these disks; empty if it can or none is encrypted."""
    source_datasets = source[1].datasets
    name = next(
        (dataset for dataset in datasets if dataset in source_datasets and source_datasets[dataset].encrypted), ""
    )
    if not name:
        return ""
    for (node, pool), risk in ((source, "cannot send it"), (target, "may store it unencrypted")):
        if not pool.version:
            return f"ZFS volume {name} is encrypted, and the version of {_PACKAGE} on {node} is unknown"
        if version_numbers(pool.version) < ENCRYPTED_SEND_SINCE:
            return (
                f"ZFS volume {name} is encrypted, and {node} {risk}: {_PACKAGE} 9.1.3 is required, but {pool.version} "
                "is installed"
            )
    return ""


def replica_fit_findings(
    cluster: Cluster, wanted: Iterable[JobPlace], *, enabled: Iterable[JobPlace] = ()
) -> Iterator[Finding]:
    """Yield what blocks these replicas, singly or together.

    The existing jobs that are to be *enabled* are checked only for space. After a salvage, they send a full replica.
    """
    checker = _ReplicaChecker(cluster)
    for copy in wanted:
        yield from checker.check(copy)
    yield from capacity_findings(cluster, (*checker.placed, *enabled))


def overwrite_findings(cluster: Cluster, copy: JobPlace) -> Iterator[Finding]:
    """Yield the data that a run would destroy on its target, or that this is unknown."""
    last = tuple(last_copy.findings(cluster, ((copy.guest, copy.target),), overwritten=True))
    found = target_only_data(cluster, copy.job, source=copy.owner, target=copy.target)
    if last:
        yield from last
    elif found is None and (unavailable := _unavailable(cluster, copy)):
        fix = (accept_step("JOB-W-0006:{subject}", condition=POOL_IS_LOST), *unavailable.fix)
        yield _unknown(copy, unavailable.why, fix)
    elif found is None:
        yield _unknown(copy, "the guest's configuration or a ZFS pool could not be read")
    else:
        yield from _losses(copy, found)


def unusable_replica_findings(cluster: Cluster, copy: JobPlace) -> Iterator[Finding]:
    """Yield a finding if every run of an existing job fails: with an encrypted disk, or after an interrupted first run.

    A pending import must be ended before its volume is renamed.
    """
    source = pool_of(cluster, copy.owner)
    # An old target does not make the run fail, so only the source's version counts.
    if (
        source
        and source.version
        and (why := why_unsendable(_datasets(cluster, copy), (copy.owner, source), (copy.owner, source)))
    ):
        yield ENCRYPTED_DISK_NOT_REPLICABLE.finding(copy.job, why, source=copy.owner, target=copy.target)
    found = target_only_data(cluster, copy.job, source=copy.owner, target=copy.target) or ()
    if unrelated := tuple(_unrelated_volume_findings(copy, found)):
        yield from tuple(blocking_import_findings(cluster, ((copy.target, copy.guest),))) or unrelated


def deletion_notes(cluster: Cluster, copy: JobPlace) -> Iterator[Finding]:
    """Yield a note if the next run removes snapshots from its target that were already deleted on its source."""
    source, target = pool_of(cluster, copy.owner), pool_of(cluster, copy.target)
    if source and target and (snapshots := tuple(pending_deletions(_datasets(cluster, copy), source, target))):
        message = f"replication job {copy.job} removes snapshots from {copy.target} that {copy.owner} no longer has"
        yield SNAPSHOT_DELETIONS_PENDING.finding(copy.job, message, snapshots, guest=copy.guest)


def _datasets(cluster: Cluster, copy: JobPlace) -> Collection[str]:
    view = cluster.replication
    conf = view.configs.get(copy.guest)
    return replicated_datasets(copy.guest, conf, view.storages.value).values() if conf and view.storages.or_none else ()


def _unavailable(cluster: Cluster, copy: JobPlace) -> UnavailablePool | None:
    pools = (pool_of(cluster, node) for node in (copy.target, copy.owner))
    return next(filter(None, (pool.unavailable(_datasets(cluster, copy)) for pool in pools if pool)), None)


def run_loses_no_data(cluster: Cluster, *, copy: JobPlace, accepted: Collection[str] = ()) -> Verdict:
    """Check that a run destroys no data on its target, except for losses *accepted* as ``CODE:JOB``."""
    for finding in overwrite_findings(cluster, copy):
        if finding.acceptable and f"{finding.code}:{finding.subject}" in accepted:
            continue
        if finding.code == REPLICATION_OVERWRITES_DATA.code and _is_idle(cluster, copy):
            return blocked(finding.message)
        return unmet(finding.message)
    return MET


def _is_idle(cluster: Cluster, copy: JobPlace) -> bool:
    """Return whether the job is known not to be running, so that its target does not change."""
    owner = cluster.replication.owners.get(copy.owner)
    return owner is not None and owner.running is not None and (copy.guest, copy.target) not in owner.running


def keeps_unconfigured_disks(cluster: Cluster, *, copy: JobPlace) -> Verdict:
    """Check that replication deletes no disk outside the guest's configuration once the guest is on the target."""
    finding = unconfigured_disk_finding(cluster, copy.guest, copy.target)
    return blocked(finding.message) if finding else MET


def enabling_loses_no_data(cluster: Cluster, *, job: str) -> Verdict:
    """Check that the next run of *job* destroys no data. A failover may have reversed the job since the plan."""
    view = cluster.replication
    entry = view.jobs_by_id.get(job)
    if entry is None:
        return unmet(f"replication job {job} was not found")
    return run_loses_no_data(cluster, copy=JobPlace(job, view.node_of(entry.guest), effective_target(view, entry)))


def reenabling_loses_no_data(cluster: Cluster, *, jobs: Iterable[str]) -> Verdict:
    """Check the disabled *jobs* that a run enables again, as ``replication.enable`` does.

    The job of a guest on an unresponsive node cannot be compared, and runs when that node returns. It passes if the
    replica is known to be unchanged since its last snapshot.
    """
    view, wanted = cluster.replication, set(jobs)
    if wanted and view.file is None:
        return unmet("replication.cfg could not be read")
    for job in (job for job in view.jobs if job.id in wanted and job.disabled):
        place = JobPlace(job.id, view.node_of(job.guest), effective_target(view, job))
        verdict = (run_loses_no_data if cluster.responding_node(place.owner) else _replica_is_unchanged)(
            cluster, copy=place
        )
        if not verdict.met:
            return verdict
    return MET


def _replica_is_unchanged(cluster: Cluster, *, copy: JobPlace) -> Verdict:
    pool, datasets = pool_of(cluster, copy.target), _datasets(cluster, copy)
    if pool is None or pool.unavailable(datasets):
        return unmet(f"the replica of guest {copy.guest} on {copy.target} could not be read")
    changed = next((name for name in datasets if name in pool.datasets and pool.has_changed(name) is not False), "")
    return unmet(f"{changed} on {copy.target} may have changed since the last replication") if changed else MET


def jobs_with_existing_replica(cluster: Cluster, wanted: Iterable[JobPlace]) -> frozenset[str]:
    """Return the jobs whose target already has at least one of the guest's volumes."""
    found = set()
    for copy in wanted:
        pool = pool_of(cluster, copy.target)
        if pool and not pool.datasets.keys().isdisjoint(_datasets(cluster, copy)):
            found.add(copy.job)
    return frozenset(found)


class _ReplicaChecker:
    """Checks any number of replicas against one set of facts. *placed* has those whose target has the storage."""

    def __init__(self, cluster: Cluster) -> None:
        self._facts = cluster
        self._view = cluster.replication
        self.placed: list[JobPlace] = []

    def check(self, copy: JobPlace) -> Iterator[Finding]:
        """Yield what blocks one replica, apart from a lack of space."""
        conf, storages = self._view.configs.get(copy.guest), self._view.storages.or_none
        if conf is None or storages is None:
            unread = "storage.cfg" if storages is None else f"the configuration of guest {copy.guest}"
            yield _unknown(copy, f"{unread} could not be read")
            return
        volumes_of_guest = replicated_volumes(copy.guest, conf, storages)
        yield from volume_findings(self._view, copy.guest, [copy.job], volumes_of_guest)
        yield from unknown_sharing_findings(self._view, (copy.guest,), SHARING_UNKNOWN)
        volumes = replicated_datasets(copy.guest, conf, storages)
        if not volumes:
            message = f"guest {copy.guest} has no volume on local ZFS to replicate"
            change = config_command(self._view, copy.guest)
            yield NOTHING_TO_REPLICATE.finding(str(copy.guest), message, node=copy.owner, change=change)
            return
        used = sorted({name.partition(":")[0] for name in volumes})
        missing = [why for storage in used if (why := self._missing(copy.target, storages[storage]))]
        if missing:
            message = f"job {copy.job} cannot replicate to {copy.target}: {missing[0]}"
            if unavailable := unavailable_for_guest(self._facts, copy.target, copy.guest):
                missing.append(unavailable.explanation)
            yield TARGET_WITHOUT_STORAGE.finding(copy.target, message, missing)
            return
        last = tuple(last_copy.findings(self._facts, ((copy.guest, copy.target),), overwritten=True))
        source_pool, target_pool = pool_of(self._facts, copy.owner), pool_of(self._facts, copy.target)
        if source_pool is None or target_pool is None:
            unread = copy.owner if source_pool is None else copy.target
            yield from last or (_unknown(copy, f"the ZFS pools of {unread} could not be read"),)
            return
        if why := why_unsendable(volumes.values(), (copy.owner, source_pool), (copy.target, target_pool)):
            yield ENCRYPTED_DISK_NOT_REPLICABLE.finding(copy.job, why, source=copy.owner, target=copy.target)
        found = target_only_data_in_pools(self._view, copy.job, (copy.owner, source_pool), (copy.target, target_pool))
        if found is None:
            yield from overwrite_findings(self._facts, copy)
        else:
            yield from last or (*_unrelated_volume_findings(copy, found), *_losses(copy, found))
        self.placed.append(copy)

    def _missing(self, target: str, storage: Storage) -> str:
        """Return why *target* cannot store volumes of *storage*; empty if it can or was not read."""
        if storage.disabled or (storage.nodes and self._facts.names.in_cluster(target) not in storage.nodes):
            return f"storage {storage.id} is not enabled on {target}"
        if self._facts.node(target).lacks_zfs:
            return f"{target} has no ZFS"
        pool, root = pool_of(self._facts, target), storage.get("pool") or ""
        return (
            f"{target} has no ZFS dataset {root} (storage {storage.id})" if pool and root not in pool.datasets else ""
        )


def _unrelated_volume_findings(copy: JobPlace, found: Iterable[TargetOnlyData]) -> Iterator[Finding]:
    others = [tail for tail in found if tail.unrelated and tail.is_on_source]
    if others:
        message = (
            f"{copy.target} already has a volume {others[0].dataset} that has no snapshot in common with the volume "
            f"on {copy.owner}"
        )
        evidence = [f"{tail.dataset}: {', '.join(tail.snapshots) or 'no snapshot'}" for tail in others]
        root, _, name = others[0].dataset.rpartition("/")
        yield TARGET_HAS_OTHER_VOLUME.finding(
            copy.job, message, evidence, node=copy.target, dataset=others[0].dataset, aside=f"{root}/old-{name}"
        )


def _losses(copy: JobPlace, found: Iterable[TargetOnlyData]) -> Iterator[Finding]:
    lost = [tail for tail in found if not tail.unrelated]
    if lost:
        message = f"the next run of replication job {copy.job} would overwrite data that exists only on {copy.target}"
        evidence = [tail.description for tail in lost]
        yield REPLICATION_OVERWRITES_DATA.finding(copy.job, message, evidence, node=copy.target, guest=copy.guest)


def _unknown(copy: JobPlace, why: str, fix: Fix = ()) -> Finding:
    message = f"cannot check whether job {copy.job} can replicate to {copy.target}: {why}"
    return REPLICATION_CHECKS_INCOMPLETE.finding(copy.job, message, fix=fix)
