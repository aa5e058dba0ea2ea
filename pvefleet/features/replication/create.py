"""``replication.create``: create a job that maintains a replica of a guest on another node."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass

from pvefleet.core.advice import NextStep, pvefleet_step, remark
from pvefleet.core.errors import Refused
from pvefleet.core.finding import Finding
from pvefleet.core.findings.jobs import JOB_CANNOT_RUN_NOW
from pvefleet.core.task_call import TaskCall
from pvefleet.engine.lanes import Lane
from pvefleet.engine.outcome import Outcome
from pvefleet.engine.procedure import Procedure, Traits
from pvefleet.facts.pve.node_logins import REPLICATION
from pvefleet.features.guests.placement.replica_fit import replica_fit_findings
from pvefleet.features.guests.placement.replica_space import usage_lines
from pvefleet.features.guests.placement.transfer_fit import transfer_findings
from pvefleet.features.guests.placement.volume_fit import missing_base_volumes
from pvefleet.features.guests.replicas import jobs as replication_jobs
from pvefleet.features.guests.replicas.jobs import JobSettings
from pvefleet.features.guests.steps.copy_estimate import longest_replication
from pvefleet.features.replication.job_schedule import schedule_findings
from pvefleet.features.replication.steps import NewJob, create_step, new_jobs
from pvefleet.model.cluster import Cluster
from pvefleet.model.replicas.jobs import JobPlace, ReplicationView, effective_target


@dataclass(frozen=True, slots=True)
class CreateJobPremise:
    """The node that runs ``pvesr``, and the job to create."""

    through: str
    job: NewJob


@dataclass(frozen=True, slots=True)
class CreateJob(Procedure[CreateJobPremise]):
    """Create a replication job."""

    name = "replication.create"
    traits = Traits(status_task="replication.status", next_task="replication.status --watch 10")

    guest: int
    target: str
    settings: JobSettings

    @property
    def summary(self) -> str:
        return f"replicate guest {self.guest} to {self.target}"

    def advice(self, outcome: Outcome[CreateJobPremise]) -> Iterator[NextStep]:
        if outcome.applied and not self.settings.disabled:
            yield remark("The first replication starts within a minute and sends the guest's disks in full")

    def impact(self, premise: CreateJobPremise, cluster: Cluster) -> tuple[str, ...]:
        source = replication_jobs.require_quorate_view(cluster).node_of(self.guest)
        rates = {JobPlace(premise.job.id, source, self.target): self.settings.rate}
        return *usage_lines(cluster, rates), *longest_replication(cluster, rates)

    def findings(self, cluster: Cluster) -> Iterator[Finding]:
        view = replication_jobs.quorate_view(cluster)
        if view is None:
            return
        source, job = replication_jobs.owner_of(view, self.guest), self._free_job_id(view)
        if source != self.target:
            yield from replica_fit_findings(cluster, (JobPlace(job, source, self.target),))
            yield from transfer_findings(cluster, ((source, self.target),), REPLICATION)
            if obstacle := next(missing_base_volumes(cluster, JobPlace(job, source, self.target)), None):
                yield JOB_CANNOT_RUN_NOW.finding(
                    job, f"replication job {job} could not run: {obstacle.why}", fix=obstacle.fix
                )
        yield from schedule_findings(view, job, source, self.settings.schedule)

    def premise(self, cluster: Cluster) -> CreateJobPremise:
        """Return the new job with a free ID. Refuse if the guest is on the target or is already replicated to it."""
        view = replication_jobs.require_quorate_view(cluster)
        source = replication_jobs.owner_of(view, self.guest)
        if view.nodes is not None and self.target not in view.nodes:
            raise Refused(f"{self.target} is not a cluster node")
        if source == self.target:
            raise Refused(f"cannot replicate guest {self.guest} to {self.target}: the guest is on that node")
        for job in view.jobs_of(self.guest):
            if effective_target(view, job) == self.target:
                message = f"job {job.id} already replicates guest {self.guest} to {self.target}"
                if job.remove_job:
                    raise Refused(f"{message} and is being removed")
                hint = pvefleet_step(
                    "replication.update changes the job. Show its state", TaskCall("replication.status", self.guest)
                )
                raise Refused(message, hint=hint)
        (new_job,) = new_jobs(cluster, {JobPlace(self._free_job_id(view), source, self.target): self.settings})
        return CreateJobPremise(replication_jobs.pvesr_node(view, self.guest), new_job)

    def lanes(self, premise: CreateJobPremise) -> Iterator[Lane]:
        yield Lane((create_step(premise.job, through=premise.through),))

    def _free_job_id(self, view: ReplicationView) -> str:
        return replication_jobs.next_job_id(view.jobs_by_id, self.guest)
