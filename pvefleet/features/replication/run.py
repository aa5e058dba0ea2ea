"""``replication.run``: have the source node's scheduler run a job now, and wait until the replica is updated."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from functools import partial

from parsers.replication_cfg import ReplicationJob
from pvefleet.core.advice import Effect, native_step
from pvefleet.core.finding import Finding
from pvefleet.core.findings.jobs import JOB_CANNOT_RUN_NOW
from pvefleet.core.formatting import size
from pvefleet.core.stored_names import stored_as
from pvefleet.engine.commands import Command
from pvefleet.engine.lanes import Lane
from pvefleet.engine.procedure import Procedure, Traits
from pvefleet.engine.steps import ActionStep, OnResume, Step, VerificationStep
from pvefleet.engine.targets import job_targets
from pvefleet.engine.transfer_watch import Transfers
from pvefleet.facts.guests.transfers import TransferKind
from pvefleet.facts.pve.node_logins import REPLICATION
from pvefleet.features.guests.placement.prerequisites import job_storage_obstacles
from pvefleet.features.guests.placement.replica_fit import (
    deletion_notes,
    overwrite_findings,
    unusable_replica_findings,
)
from pvefleet.features.guests.placement.transfer_fit import transfer_findings
from pvefleet.features.guests.replicas import jobs as replication_jobs
from pvefleet.features.guests.steps.copy_estimate import estimate_replication
from pvefleet.features.guests.steps.diagnosis import replication_diagnosis
from pvefleet.features.replication import run_checks
from pvefleet.features.replication.steps import COMMAND_TIMEOUT
from pvefleet.model import cluster_health
from pvefleet.model.cluster import Cluster
from pvefleet.model.replicas.jobs import JobPlace, ReplicationView, effective_target
from pvefleet.model.verdict import Check

_SCHEDULER = "pvescheduler"


@dataclass(frozen=True, slots=True)
class RunJobPremise:
    """The facts on which a requested run depends. A scheduled run in the meantime does not invalidate the plan.

    Attributes:
        last_started: the start of the job's last run as a Unix timestamp; 0 if it never ran.
        running: whether a job of the guest is running.
        timeout: the timeout of the new run, in seconds.
    """

    place: JobPlace
    last_started: int = field(compare=False, metadata=stored_as("begun"))
    running: bool = field(compare=False)
    timeout: float = field(compare=False, metadata=stored_as("within"))


@dataclass(frozen=True, slots=True)
class RunJob(Procedure[RunJobPremise]):
    """Run a replication job now."""

    name = "replication.run"
    traits = Traits(status_task="replication.status", next_task="replication.status")

    job: str

    @property
    def summary(self) -> str:
        return f"run replication job {self.job} now"

    def impact(self, premise: RunJobPremise, cluster: Cluster) -> tuple[str, ...]:
        job = replication_jobs.require_job(replication_jobs.require_quorate_view(cluster), self.job)
        copy = estimate_replication(cluster, premise.place, job.rate)
        parts = [f"{size(copy.disks)} of disk data"] if copy.disks or not copy.is_incomplete else []
        parts += ["changes of unknown size"] if copy.is_incomplete else []
        duration = f", in {copy.describe_time(copy.seconds)}" if copy.note else ""
        return (f"no downtime; to copy: {' and '.join(parts)}{duration}",)

    def findings(self, cluster: Cluster) -> Iterator[Finding]:
        view = replication_jobs.quorate_view(cluster)
        if view is None:
            return
        job = replication_jobs.require_job(view, self.job)
        place = _place(view, job)
        blockers = (*run_checks.run_blocker_findings(view, job, place.owner), *_scheduler_findings(cluster, place))
        yield from blockers
        if not blockers:
            yield from overwrite_findings(cluster, place)
            _, is_running = run_checks.last_run_start(view, place)
            # A volume has no snapshot until its first replication ends.
            if not is_running:
                yield from unusable_replica_findings(cluster, place)
            yield from deletion_notes(cluster, place)
            yield from transfer_findings(cluster, ((place.owner, place.target),), REPLICATION)
            if obstacle := next(job_storage_obstacles(cluster, place), None):
                message = f"replication job {job.id} cannot run: {obstacle.why}"
                yield JOB_CANNOT_RUN_NOW.finding(job.id, message, fix=obstacle.fix)

    def premise(self, cluster: Cluster) -> RunJobPremise:
        view = replication_jobs.require_quorate_view(cluster)
        place = _place(view, replication_jobs.require_job(view, self.job))
        started, _ = run_checks.last_run_start(view, place)
        return RunJobPremise(
            place, started, run_checks.is_replicating(view, place), run_checks.run_timeout(view, place)
        )

    def lanes(self, premise: RunJobPremise) -> Iterator[Lane]:
        """Yield the run. First wait for any run in progress, because its snapshot predates this request."""
        place = premise.place
        steps: list[Step] = [run_job_step(place, since=premise.last_started, timeout=premise.timeout)]
        if premise.running:
            steps.insert(0, wait_for_runs_step(place, since=premise.last_started, timeout=premise.timeout))
        yield Lane(tuple(steps))


def _scheduler_findings(cluster: Cluster, place: JobPlace) -> Iterator[Finding]:
    """Yield a finding if the scheduler is known to be stopped. ``pvesr schedule-now`` would succeed without effect."""
    state = cluster.node(place.owner).service(_SCHEDULER).or_none
    if state and not state.is_up:
        message = f"replication job {place.job} cannot run: {_SCHEDULER} is not running on {place.owner}"
        start = native_step(
            f"Start the scheduler on {place.owner}",
            f"systemctl start {_SCHEDULER}",
            node=place.owner,
            effect=Effect.STARTS_UNIT,
        )
        yield JOB_CANNOT_RUN_NOW.finding(place.job, message, fix=(start,))


def _place(view: ReplicationView, job: ReplicationJob) -> JobPlace:
    return JobPlace(job.id, replication_jobs.owner_of(view, job.guest), effective_target(view, job))


def run_job_step(
    place: JobPlace,
    *,
    since: int,
    timeout: float,
    id_prefix: str = "",
    gate: Sequence[Check] = (),
    needed_for: Check | None = None,
) -> ActionStep:
    """Return the step that triggers a job on its guest's node. On any other node, the command silently does nothing.

    *since* is the start of the job's last run as a Unix timestamp. The step fails after *timeout* seconds without
    progress. With *needed_for*, the job runs only if that check fails.
    """
    succeeded = partial(run_checks.run_has_succeeded, place=place, since=since)
    return ActionStep(
        id=f"{id_prefix}run/{place.job}",
        title=f"replicate guest {place.guest} from {place.owner} to {place.target}",
        gate=(partial(cluster_health.is_pmxcfs_writable, node=place.owner), *gate),
        act=(Command(place.owner, ("pvesr", "schedule-now", place.job), COMMAND_TIMEOUT),),
        targets=job_targets(place.job),
        diagnosis=replication_diagnosis(place),
        # A later rollback or migration removes the evidence of this run.
        on_resume=OnResume.TRUST_JOURNAL,
        done=(needed_for or succeeded,),
        settled=(succeeded,) if needed_for else (),
        timeout=timeout,
        transfers=Transfers(TransferKind.REPLICATION, place.owner, (place.guest,)),
        atomic=True,
    )


def wait_for_runs_step(place: JobPlace, *, since: int, timeout: float) -> VerificationStep:
    """Return the step that precedes :func:`run_job_step` if a job of the guest holds its migration lock."""
    return VerificationStep(
        id=f"wait/{place.job}",
        title=f"wait for the current replication of guest {place.guest} on {place.owner}",
        done=(partial(run_checks.earlier_runs_have_ended, place=place, since=since),),
        timeout=timeout,
        transfers=Transfers(TransferKind.REPLICATION, place.owner, (place.guest,)),
    )
