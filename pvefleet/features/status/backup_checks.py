"""Checks for guests without a backup job, failed or old backups, and snapshots that have piled up."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from pvefleet.core.advice import native_step
from pvefleet.core.finding import Finding
from pvefleet.core.findings import backups as kinds
from pvefleet.core.findings.backups import KEY_NOT_EXPORTED
from pvefleet.core.findings.guests import SNAPSHOT_EXEMPTION_IGNORED, SNAPSHOTS_PILED_UP, TOO_MANY_SNAPSHOTS
from pvefleet.core.findings.kind import Kind
from pvefleet.core.formatting import count, span
from pvefleet.core.objectives import GuestObjectives
from pvefleet.facts.backup.backups import BACKUP_LIST
from pvefleet.facts.backup.jobs import BACKUP_JOBS, BACKUP_TASKS, BackupJob
from pvefleet.facts.guests.configs import GUEST_CONFIGS
from pvefleet.facts.guests.replication import REPLICATION
from pvefleet.features.guests.backup.backups import (
    BackupState,
    backup_times,
    disks_outside_backup,
    failed_backups,
    job_coverage,
    oldest_listing_time,
)
from pvefleet.features.guests.placement.fit import Obstacle, joined_obstacle
from pvefleet.features.guests.placement.prerequisites import backup_obstacles
from pvefleet.features.reporting.fields import cluster_name
from pvefleet.features.snapshots.listing import snapshot_origin
from pvefleet.features.snapshots.report import SnapshotOrigin
from pvefleet.features.status.guest_objectives import IsWaived, Violation, checked_guests, grouped_findings
from pvefleet.features.status.health_check import HealthCheck
from pvefleet.features.status.sources.backup_keys import BACKUP_KEYS
from pvefleet.model.advice.advice_facts import with_advice_facts
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests.guest import PROGRAMS, Guest
from pvefleet.model.guests.identity import creation_time
from pvefleet.model.nodes.health import unread_source_findings
from pvefleet.model.replicas.volumes import replicated_volumes

_VOLATILE_PATHS = ("/run/", "/var/run/", "/dev/shm/", "/proc/", "/sys/")
"""A bind mount from these directories has no data that survives a reboot."""
_OLD_SECONDS = 8 * 86400
"""Without an objective, a backup is old if a weekly job would have replaced it."""
_MANY_MANUAL_SNAPSHOTS, _MANY_SNAPSHOTS = 10, 50


def backup_checks(objectives: GuestObjectives, is_waived: IsWaived) -> tuple[HealthCheck, ...]:
    """Return the checks of backups and snapshots."""
    checks = _Checks(objectives, is_waived)
    return (
        HealthCheck(checks.job_findings, reads=(GUEST_CONFIGS, BACKUP_JOBS, BACKUP_TASKS), area="BKP"),
        HealthCheck(checks.age_findings, reads=(GUEST_CONFIGS, BACKUP_JOBS, BACKUP_LIST), area="BKP"),
        HealthCheck(checks.disk_findings, reads=(GUEST_CONFIGS, BACKUP_JOBS, REPLICATION), area="BKP"),
        HealthCheck(unexported_key_findings, reads=(BACKUP_KEYS,), area="BKP"),
        HealthCheck(checks.snapshot_findings, reads=(GUEST_CONFIGS,)),
    )


@dataclass(frozen=True, slots=True)
class _Checks:
    objectives: GuestObjectives
    is_waived: IsWaived

    def job_findings(self, cluster: Cluster) -> Iterator[Finding]:
        """Yield the findings about guests without a job and about failed backups."""
        guests, selector_findings = self._guests_to_back_up(cluster)
        yield from selector_findings
        if cluster.guest_inventory.pools is None:
            for node in cluster.responding_nodes:
                yield from unread_source_findings(node, (node.guest_pools,))
        required = self.objectives.backup_rpo_seconds is not None
        coverage, now = job_coverage(cluster), cluster.polled_at
        uncovered = [
            Violation(guest, (*map(_why_inactive, coverage[guest.vmid].inactive), *coverage[guest.vmid].problems))
            for guest in guests
            if coverage[guest.vmid].is_uncovered and not guest.is_template
        ]
        kind = kinds.NO_REQUIRED_BACKUP_JOB if required else kinds.NO_BACKUP_JOB
        yield from grouped_findings(cluster, kind, "no backup job covers {guests}", uncovered, self.is_waived)

        failures = failed_backups(cluster, now)
        failed: dict[Kind, list[Violation]] = {kinds.REQUIRED_BACKUP_FAILED: [], kinds.BACKUP_FAILED: []}
        for guest in guests:
            if guest.vmid in failures:
                node_name, attempt = failures[guest.vmid]
                what = guest.label if attempt.vmid else "backup task"
                target = f" to {attempt.storage}" if attempt.storage else ""
                line = f"{what} on {node_name}{target}, {span(max(0, now - attempt.ended))} ago: {attempt.error}"
                arguments = _vzdump(guest, attempt.storage)
                if cause := joined_obstacle(
                    backup_obstacles(with_advice_facts(cluster), guest, attempt.storage, attempt.error)
                ):
                    yield _lasting_failure(cluster, guest, cause, line, arguments)
                else:
                    values = {"node": node_name, "upid": attempt.upid, "owner": guest.node}
                    is_expected = required or coverage[guest.vmid].active
                    kind = kinds.REQUIRED_BACKUP_FAILED if is_expected else kinds.BACKUP_FAILED
                    failed[kind].append(Violation(guest, (line,), {**values, "arguments": arguments}))
        for kind, violations in failed.items():
            yield from grouped_findings(cluster, kind, "the last backup of {guests} failed", violations, self.is_waived)

    def age_findings(self, cluster: Cluster) -> Iterator[Finding]:
        """Yield the findings about backups that are old or missing, or whose age is unknown."""
        rpo = self.objectives.backup_rpo_seconds
        limit, now = rpo or _OLD_SECONDS, cluster.polled_at
        due = (oldest_listing_time(cluster) or now) - limit
        coverage, times = job_coverage(cluster), backup_times(cluster)
        old, unknown = [], []
        for guest in self._guests_to_back_up(cluster)[0]:
            time, jobs = times[guest.vmid], coverage[guest.vmid].active
            # A guest without a job has its own finding. If a script backs it up instead, the objective still applies.
            expected = bool(jobs) or (rpo is not None and time.taken is not None and not guest.is_template)
            if not expected or (time.taken or _created(guest)) >= due:
                continue
            if time.state is BackupState.UNKNOWN:
                reasons = tuple(gap.reason for gap in time.gaps)
                unknown.append(Violation(guest, reasons, {"node": time.gaps[0].node or guest.node}))
            else:
                age = "no backup" if time.taken is None else f"the newest backup is {span(now - time.taken)} old"
                arguments = _vzdump(guest, next((job.storage for job in jobs if job.storage), ""))
                old.append(Violation(guest, (f"{guest.label}: {age}",), {"arguments": arguments}))
        kind = kinds.BACKUP_OLDER_THAN_RPO if rpo else kinds.BACKUP_OLD
        message = f"no backup of {{guests}} in the last {span(limit)}{' (backup_rpo_seconds)' if rpo else ''}"
        yield from grouped_findings(cluster, kind, message, old, self.is_waived)
        kind = kinds.BACKUP_RPO_UNKNOWN if rpo else kinds.BACKUP_AGE_UNKNOWN
        yield from grouped_findings(cluster, kind, "the backup age of {guests} is unknown", unknown, self.is_waived)

    def disk_findings(self, cluster: Cluster) -> Iterator[Finding]:
        """Yield the disks of backed-up guests that neither a backup nor a replica holds."""
        view, coverage, partly_saved = cluster.replication, job_coverage(cluster), []
        if view.file is None or not view.storages.is_read:
            return
        replicated = {job.guest for job in view.jobs if not job.remove_job}
        for guest in self._guests_to_back_up(cluster)[0]:
            if guest.conf and coverage[guest.vmid].active and (disks := disks_outside_backup(guest)):
                volumes = (
                    replicated_volumes(guest.vmid, guest.conf, view.storages.value) if guest.vmid in replicated else ()
                )
                copied = {volume.name for volume in volumes if volume.replicable and not volume.excluded}
                lines = [
                    f"{guest.label}: {key} ({name})"
                    for key, name in disks.items()
                    if name not in copied and not f"{name}/".startswith(_VOLATILE_PATHS)
                ]
                partly_saved += [Violation(guest, tuple(lines), {"program": PROGRAMS[guest.type]})] if lines else []
        message = "some disks of {guests} are neither backed up nor replicated"
        yield from grouped_findings(cluster, kinds.DISKS_WITHOUT_COPY, message, partly_saved, self.is_waived)

    def snapshot_findings(self, cluster: Cluster) -> Iterator[Finding]:
        """Yield the findings about guests with many snapshots."""
        limit, exempt = self.objectives.max_snapshots, self.objectives.max_snapshots_exempt
        guests, selector_findings = checked_guests(cluster, exempt, "max_snapshots_exempt", SNAPSHOT_EXEMPTION_IGNORED)
        yield from selector_findings
        piled = []
        for guest in guests:
            origins = [snapshot_origin(guest.type, snap.name) for snap in guest.known_snapshots]
            manual = origins.count(SnapshotOrigin.MANUAL)
            # The temporary snapshot of a running backup must not raise an alert.
            total = manual + origins.count(SnapshotOrigin.AUTOMATIC)
            if total > limit if limit else manual > _MANY_MANUAL_SNAPSHOTS or total > _MANY_SNAPSHOTS:
                piled.append(Violation(guest, (f"{guest.label}: {count(total, 'snapshot')}, {manual} manual",)))
        if limit:
            kind, message = TOO_MANY_SNAPSHOTS, f"more than {count(limit, 'snapshot')} (max_snapshots) on {{guests}}"
        else:
            kind, message = SNAPSHOTS_PILED_UP, "snapshots have piled up on {guests}"
        yield from grouped_findings(cluster, kind, message, piled, self.is_waived)

    def _guests_to_back_up(self, cluster: Cluster) -> tuple[list[Guest], list[Finding]]:
        return checked_guests(cluster, self.objectives.backup_exempt, "backup_exempt", kinds.BACKUP_EXEMPTION_IGNORED)


def _created(guest: Guest) -> int:
    """Return when a VM was created, because its first backup is not due at once. 0 if unknown, as for containers."""
    return creation_time(guest.conf) if guest.conf else 0


def _why_inactive(job: BackupJob) -> str:
    return f"job {job.id} runs only on {job.node}" if job.enabled else f"job {job.id} is disabled"


def _lasting_failure(cluster: Cluster, guest: Guest, cause: Obstacle, error: str, arguments: Sequence[str]) -> Finding:
    repeat = native_step("Then repeat the backup on {node}", "vzdump {arguments}", node="{node}")
    return kinds.REQUIRED_BACKUP_FAILED.finding(
        cluster_name(cluster) or "cluster",
        f"the last backup of {guest.label} failed, and the next would fail too: {cause.why}",
        (error,),
        fix=(*cause.fix, repeat),
        affected=(guest.vmid,),
        node=guest.node,
        arguments=arguments,
    )


def _vzdump(guest: Guest, storage: str) -> tuple[str, ...]:
    """Return the arguments of a manual backup. Without ``--remove 0``, vzdump prunes by the storage's retention."""
    return (str(guest.vmid), *(("--storage", storage) if storage else ()), "--remove", "0")


def unexported_key_findings(cluster: Cluster) -> Iterator[Finding]:
    """Yield a finding for each storage whose current key no node has recorded as downloaded."""
    readings = {node.name: keys for node in cluster.responding_nodes if (keys := node[BACKUP_KEYS].or_none) is not None}
    exported = {digest: storage for keys in readings.values() for digest, storage in keys.exported.items()}
    current = {pair for keys in readings.values() for pair in keys.current.items()}
    unread = [node.name for node in cluster.nodes if node.name not in readings]
    for storage in sorted({storage for storage, digest in current if digest not in exported}):
        if storage in exported.values():
            problem = "has changed since it was last exported"
        else:
            problem = "has no recorded export" if unread else "has never been exported"
        evidence = [
            f"if the cluster is lost, no backup on {storage} can be restored without priv/storage/{storage}.enc"
        ]
        if unread:
            evidence.append(f"the record of exports could not be read on {', '.join(unread)}")
        yield KEY_NOT_EXPORTED.finding(storage, f"the encryption key of backup storage {storage} {problem}", evidence)
