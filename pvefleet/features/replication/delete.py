"""``replication.delete``: remove a job, and delete its replica, keep it, or skip all cleanup."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass

from parsers.replication_cfg import ReplicationJob
from pvefleet.core.finding import Finding
from pvefleet.core.findings.jobs import JOB_CANNOT_BE_REMOVED_NOW, JOB_REMOVAL_EFFECT
from pvefleet.core.formatting import size
from pvefleet.core.program import PROGRAM
from pvefleet.engine.lanes import Lane
from pvefleet.engine.procedure import Confirmation, Procedure, Traits
from pvefleet.features.guests.replicas import jobs as replication_jobs
from pvefleet.features.guests.replicas import last_copy
from pvefleet.features.replication.steps import OldJob, RemovalMode, delete_step
from pvefleet.model.cluster import Cluster
from pvefleet.model.replicas.jobs import ReplicationView, effective_target
from pvefleet.model.replicas.target_only import pool_of, replicated_datasets, target_only_data


def job_removal_findings(view: ReplicationView, job: ReplicationJob, *, deletes: bool) -> Iterator[Finding]:
    """Yield a finding if no node would carry out the removal of *job*. Deleting the replica also needs the target."""
    node = view.node_of(job.guest)
    owner = view.owners.get(node)
    if not node:
        reason = f"guest {job.guest} does not exist, so no node would carry out the removal"
    elif owner is None:
        reason = f"source node {node} could not be read"
    elif owner.quorate is None:
        reason = f"it is unknown whether source node {node} is quorate"
    elif not owner.quorate:
        reason = f"source node {node} is not quorate"
    elif deletes and effective_target(view, job) not in (owner.members or ()):
        reason = f"target node {effective_target(view, job)}, which has the replica, is offline"
    else:
        return
    yield JOB_CANNOT_BE_REMOVED_NOW.finding(job.id, f"cannot remove replication job {job.id}: {reason}")


@dataclass(frozen=True, slots=True)
class DeleteJobPremise:
    """The node that runs ``pvesr``, and the job to remove."""

    through: str
    job: OldJob


@dataclass(frozen=True, slots=True)
class DeleteJob(Procedure[DeleteJobPremise]):
    """Remove a replication job. *how* determines what happens to its replica."""

    name = "replication.delete"
    traits = Traits(status_task="replication.status", next_task="replication.status")

    job: str
    how: RemovalMode = RemovalMode.DELETE

    @property
    def summary(self) -> str:
        return f"remove replication job {self.job}"

    def confirmation(self, premise: DeleteJobPremise | None) -> Confirmation:  # noqa: ARG002
        if self.how is not RemovalMode.DELETE:
            return Confirmation()
        return Confirmation(f"delete the replica of {self.job}")

    def impact(self, premise: DeleteJobPremise, cluster: Cluster) -> tuple[str, ...]:  # noqa: ARG002
        view = replication_jobs.require_quorate_view(cluster)
        job = replication_jobs.require_job(view, self.job)
        target = effective_target(view, job)
        if self.how is not RemovalMode.DELETE:
            return (f"guest {job.guest} is no longer replicated to {target}",)
        remaining = _other_targets(view, job)
        return (
            f"guest {job.guest} is not interrupted, but can no longer fail over to {target}",
            f"replicas that remain: {', '.join(remaining)}" if remaining else f"guest {job.guest} has no other replica",
            *unreplicated_data_lines(cluster, view, job),
        )

    def findings(self, cluster: Cluster) -> Iterator[Finding]:
        view = replication_jobs.quorate_view(cluster)
        if view is None:
            return
        job = replication_jobs.require_job(view, self.job)
        if self.how is not RemovalMode.FORGET:
            yield from job_removal_findings(view, job, deletes=self.how is RemovalMode.DELETE)
        # A target that does not respond has already been reported.
        if self.how is RemovalMode.DELETE and effective_target(view, job) in view.owners:
            yield from last_copy.findings(cluster, last_copy.replicas_of_jobs(view, (self.job,)))
        yield _replica_outcome_finding(cluster, view, job, self.how)

    def premise(self, cluster: Cluster) -> DeleteJobPremise:
        view = replication_jobs.require_quorate_view(cluster)
        job = replication_jobs.require_job(view, self.job)
        return DeleteJobPremise(replication_jobs.pvesr_node(view, job.guest), OldJob(self.job, job.disabled))

    def lanes(self, premise: DeleteJobPremise) -> Iterator[Lane]:
        yield Lane((delete_step((premise.job,), self.how, through=premise.through),))


_KEPT = "is kept, but no longer updated"
_REPLICA_OUTCOMES = {
    RemovalMode.DELETE: ("will be deleted", ()),
    RemovalMode.KEEP: (
        _KEPT,
        ("delete the replica before you create a new job to that node: no common snapshot remains",),
    ),
    RemovalMode.FORGET: (_KEPT, ("the job's snapshots are kept on both nodes, so a new job can continue from them",)),
}
"""The outcome for the replica and its consequences, for each removal mode."""


def _replica_outcome_finding(
    cluster: Cluster, view: ReplicationView, job: ReplicationJob, mode: RemovalMode
) -> Finding:
    """Return the finding that describes what happens to the job's replica, with its volumes and their sizes."""
    target = effective_target(view, job)
    conf, pool = view.configs.get(job.guest), pool_of(cluster, target)
    volumes = replicated_datasets(job.guest, conf, view.storages.value) if conf and view.storages.or_none else {}
    if pool is None or not volumes:
        evidence = [f"the guest's volumes on {target} could not be read"]
    elif unavailable := pool.unavailable(volumes.values()):
        evidence = [unavailable.why]
    else:
        datasets = [pool.datasets[name] for name in volumes.values() if name in pool.datasets]
        evidence = [f"{dataset.name}: {size(dataset.used)}" for dataset in datasets] or [f"{target} has no replica"]
    outcome, consequences = _REPLICA_OUTCOMES[mode]
    evidence += [f"other replicas: {', '.join(_other_targets(view, job)) or 'none'}", *consequences]
    return JOB_REMOVAL_EFFECT.finding(job.id, f"the replica of guest {job.guest} on {target} {outcome}", evidence)


def unreplicated_data_lines(cluster: Cluster, view: ReplicationView, job: ReplicationJob) -> Iterator[str]:
    """Yield a warning if the replica is more than a copy, as on a node that has returned after a failover."""
    target = effective_target(view, job)
    found = target_only_data(cluster, job.id, source=view.node_of(job.guest), target=target) or ()
    if lost := [data.description for data in found if data.written or data.snapshots or data.stale]:
        yield from (f"data that exists only on {target} is deleted too: {description}" for description in lost)
        yield f"to keep that data, first run: {PROGRAM} guest.salvage {target} --guests {job.guest}"


def _other_targets(view: ReplicationView, job: ReplicationJob) -> list[str]:
    """Return the nodes to which other jobs replicate the same guest."""
    return sorted({effective_target(view, other) for other in view.jobs_of(job.guest) if other.id != job.id})
