"""``replication.apply``: make the cluster's replication jobs match a file. The command is idempotent."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, field
from functools import partial

from pvefleet.core.finding import Finding
from pvefleet.core.findings.jobs import JOBS_NOT_DECLARED
from pvefleet.core.formatting import count, listed
from pvefleet.core.stored_names import stored_as
from pvefleet.engine.lanes import Lane
from pvefleet.engine.procedure import Confirmation, Procedure, Traits
from pvefleet.engine.steps import ActionStep
from pvefleet.facts.pve.node_logins import REPLICATION
from pvefleet.features.guests.placement.replica_fit import (
    overwrite_findings,
    replica_fit_findings,
    run_loses_no_data,
)
from pvefleet.features.guests.placement.replica_space import usage_lines
from pvefleet.features.guests.placement.transfer_fit import transfer_findings
from pvefleet.features.guests.replicas import jobs as replication_jobs
from pvefleet.features.guests.replicas import last_copy
from pvefleet.features.guests.steps.copy_estimate import longest_replication
from pvefleet.features.replication.declared_jobs import Declaration, JobChange, diff_declared_jobs
from pvefleet.features.replication.delete import job_removal_findings, unreplicated_data_lines
from pvefleet.features.replication.job_schedule import schedule_findings
from pvefleet.features.replication.steps import (
    NewJob,
    OldJob,
    RemovalMode,
    create_step,
    delete_step,
    new_jobs,
    update_step,
)
from pvefleet.model.cluster import Cluster


@dataclass(frozen=True, slots=True)
class ApplyPremise:
    """The jobs to create, change and remove.

    Attributes:
        surplus: jobs to remove together with their replicas.
        orphans: jobs to delete from replication.cfg directly. Their guests are gone, so no node would remove them.
    """

    through: str
    to_create: tuple[NewJob, ...] = field(metadata=stored_as("made"))
    changed: tuple[JobChange, ...]
    surplus: tuple[OldJob, ...]
    orphans: tuple[OldJob, ...]


@dataclass(frozen=True, slots=True)
class ApplyJobs(Procedure[ApplyPremise]):
    """Create, change and remove replication jobs until they match the declarations.

    Attributes:
        prune: remove the jobs that no entry declares, together with their replicas.
        accepted: the accepted risks, as ``CODE:SUBJECT``.
    """

    name = "replication.apply"
    traits = Traits(status_task="replication.status", next_task="replication.status")

    entries: tuple[Declaration, ...]
    prune: bool = False
    accepted: tuple[str, ...] = ()

    @property
    def summary(self) -> str:
        return "apply the replication jobs declared in the file"

    @property
    def nothing_to_do_reason(self) -> str:
        return "the replication jobs already match the file"

    def confirmation(self, premise: ApplyPremise | None) -> Confirmation:
        if premise is None or not (number := len(premise.surplus)):
            return Confirmation()
        return Confirmation(f"delete {count(number, 'replica')}")

    def impact(self, premise: ApplyPremise, cluster: Cluster) -> tuple[str, ...]:
        view, deleted = replication_jobs.require_quorate_view(cluster), {job.id for job in premise.surplus}
        to_create, changed, _ = diff_declared_jobs(cluster, view, self.entries)
        rates = {place: settings.rate for place, settings in to_create.items()}
        rates |= {change.place: change.after.rate for change in changed if change.enables}
        usage = (*usage_lines(cluster, rates), *longest_replication(cluster, rates))
        if not deleted:
            return usage
        return (
            *usage,
            f"the replicas of these jobs are deleted: {listed([job.id for job in premise.surplus])}",
            "the guests are not interrupted, but can no longer fail over to those targets",
            *(line for job in view.jobs if job.id in deleted for line in unreplicated_data_lines(cluster, view, job)),
        )

    def findings(self, cluster: Cluster) -> Iterator[Finding]:
        view = replication_jobs.quorate_view(cluster)
        if view is None:
            return
        to_create, changed, undeclared = diff_declared_jobs(cluster, view, self.entries)
        yield from replica_fit_findings(
            cluster, to_create, enabled=(change.place for change in changed if change.enables)
        )
        yield from transfer_findings(cluster, ((place.owner, place.target) for place in to_create), REPLICATION)
        for place, settings in to_create.items():
            yield from schedule_findings(view, place.job, place.owner, settings.schedule)
        for change in changed:
            if change.after.schedule != change.before.schedule:
                yield from schedule_findings(view, change.id, change.source, change.after.schedule)
            if change.enables:
                yield from overwrite_findings(cluster, change.place)
        if self.prune:
            for job in undeclared:
                if view.node_of(job.guest):
                    yield from job_removal_findings(view, job, deletes=True)
            yield from last_copy.findings(cluster, last_copy.replicas_of_jobs(view, [job.id for job in undeclared]))
        elif undeclared:
            names = [f"{job.id} to {job.target}" for job in undeclared]
            message = f"the file does not declare {count(len(names), 'existing replication job')}"
            yield JOBS_NOT_DECLARED.finding(cluster.name or "cluster", message, names)

    def premise(self, cluster: Cluster) -> ApplyPremise:
        view = replication_jobs.require_quorate_view(cluster)
        to_create, changed, undeclared = diff_declared_jobs(cluster, view, self.entries)
        to_remove = undeclared if self.prune else []
        surplus = tuple(OldJob(job.id, job.disabled) for job in to_remove if view.node_of(job.guest))
        orphans = tuple(OldJob(job.id) for job in to_remove if not view.node_of(job.guest))
        return ApplyPremise(view.read_from, new_jobs(cluster, to_create), tuple(changed), surplus, orphans)

    def lanes(self, premise: ApplyPremise) -> Iterator[Lane]:
        """Yield all steps in one lane, because every write to replication.cfg needs the same lock."""
        through = premise.through
        steps = [create_step(job, through=through) for job in premise.to_create]
        steps += [self._update_step(change, through) for change in premise.changed]
        if premise.surplus:
            steps.append(delete_step(premise.surplus, RemovalMode.DELETE, through=through, step_id="prune"))
        if premise.orphans:
            steps.append(delete_step(premise.orphans, RemovalMode.FORGET, through=through, step_id="forget"))
        if steps:
            yield Lane(tuple(steps))

    def _update_step(self, change: JobChange, through: str) -> ActionStep:
        gate = (partial(run_loses_no_data, copy=change.place, accepted=self.accepted),) if change.enables else ()
        return update_step(change.id, change.target, change.before, change.after, through=through, gate=gate)
