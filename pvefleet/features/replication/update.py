"""``replication.update``, ``schedule``, ``enable`` and ``disable``: change the settings of a replication job."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace
from functools import partial
from typing import Any

from pvefleet.core.advice import Fix, NextStep, pvefleet_step, remark, suggest
from pvefleet.core.errors import Refused
from pvefleet.core.finding import Finding
from pvefleet.core.formatting import listed
from pvefleet.core.task_call import TaskCall
from pvefleet.engine.lanes import Lane
from pvefleet.engine.outcome import Outcome
from pvefleet.engine.procedure import Procedure, Traits
from pvefleet.engine.steps import Revert
from pvefleet.features.guests import rescue
from pvefleet.features.guests.comparison.compare import compare_with_config
from pvefleet.features.guests.comparison.findings import data_finding
from pvefleet.features.guests.placement.replica_fit import (
    deletion_notes,
    overwrite_findings,
    replica_fit_findings,
    run_loses_no_data,
)
from pvefleet.features.guests.placement.replica_space import usage_lines
from pvefleet.features.guests.replicas import jobs as replication_jobs
from pvefleet.features.guests.replicas.jobs import JobSettings, settings_of
from pvefleet.features.guests.steps.copy_estimate import longest_replication
from pvefleet.features.replication.job_schedule import schedule_findings
from pvefleet.features.replication.steps import disable_step, enable_step, update_step
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests.owed import held_guests
from pvefleet.model.replicas.jobs import JobPlace, effective_target


@dataclass(frozen=True, slots=True)
class ChangeJobPremise:
    """The facts on which a change of a job depends.

    Attributes:
        through: the node that runs ``pvesr``.
        source: the node that the next run reads from; empty if the guest does not exist.
        target: the node that the next run writes to.
        before: the job's current settings.
    """

    through: str
    source: str
    target: str
    before: JobSettings


@dataclass(frozen=True, slots=True)
class _ChangeJob(Procedure[ChangeJobPremise]):
    """Base class of the procedures that change one job. The job must exist and must not be marked for removal."""

    traits = Traits(status_task="replication.status", next_task="replication.status")

    job: str

    def premise(self, cluster: Cluster) -> ChangeJobPremise:
        return _job_premise(cluster, self.job)


def _job_premise(cluster: Cluster, job_id: str, typed_comment: str = "") -> ChangeJobPremise:
    view = replication_jobs.require_quorate_view(cluster)
    job = replication_jobs.require_job(view, job_id)
    if job.remove_job:
        raise Refused(f"replication job {job.id} is being removed")
    through, target = replication_jobs.pvesr_node(view, job.guest), effective_target(view, job)
    return ChangeJobPremise(through, view.node_of(job.guest), target, settings_of(job, typed_comment))


def _rescue_advice(outcome: Outcome[Any], jobs: Mapping[str, ChangeJobPremise]) -> Fix:
    """Return the next steps of the rescue, if one of the *jobs* leads to the failed node that its guest has left."""
    if not (outcome.done and outcome.observe):
        return ()
    cluster = outcome.observe(rescue.READS)
    homes = {guest.vmid: guest.home for guest in rescue.moved_guests(cluster)}
    for job, premise in jobs.items():
        if homes.get(JobPlace(job, premise.source, premise.target).guest) == premise.target:
            return rescue.rescue_advice(cluster, premise.target)
    return ()


@dataclass(frozen=True, slots=True)
class UpdateJob(_ChangeJob):
    """Change a job's schedule, rate limit (in MB/s, 0 for no limit) or comment. None leaves a setting unchanged."""

    name = "replication.update"

    schedule: str | None = None
    rate: float | None = None
    comment: str | None = None

    @property
    def summary(self) -> str:
        return f"update replication job {self.job}"

    @property
    def nothing_to_do_reason(self) -> str:
        return f"replication job {self.job} already has these settings"

    def premise(self, cluster: Cluster) -> ChangeJobPremise:
        return _job_premise(cluster, self.job, self.comment or "")

    def findings(self, cluster: Cluster) -> Iterator[Finding]:
        view = replication_jobs.quorate_view(cluster)
        if view is not None and self.schedule is not None:
            guest = replication_jobs.require_job(view, self.job).guest
            yield from schedule_findings(view, self.job, view.node_of(guest), self.schedule)

    def lanes(self, premise: ChangeJobPremise) -> Iterator[Lane]:
        before = premise.before
        after = replace(
            before,
            schedule=before.schedule if self.schedule is None else self.schedule,
            rate=before.rate if self.rate is None else self.rate or None,
            comment=before.comment if self.comment is None else self.comment,
        )
        if after != before:
            yield Lane((update_step(self.job, premise.target, before, after, through=premise.through),))


@dataclass(frozen=True, slots=True)
class DisableJobsPremise(ChangeJobPremise):
    """The premise of the first job, in the format of released journals, and the premises of any *further* jobs."""

    further: tuple[ChangeJobPremise, ...] = ()


@dataclass(frozen=True, slots=True)
class DisableJob(Procedure[DisableJobsPremise]):
    """Disable the jobs whose comma-separated IDs are in *job*. Their replicas are no longer updated."""

    name = "replication.disable"
    traits = replace(_ChangeJob.traits, is_rescue=True)

    job: str

    @property
    def _job_ids(self) -> list[str]:
        return list(dict.fromkeys(job.strip() for job in self.job.split(",")))

    @property
    def summary(self) -> str:
        if len(self._job_ids) == 1:
            return f"disable replication job {self._job_ids[0]}"
        return f"disable {len(self._job_ids)} replication jobs"

    @property
    def nothing_to_do_reason(self) -> str:
        if len(self._job_ids) == 1:
            return f"replication job {self._job_ids[0]} is already disabled"
        return f"replication jobs {listed(self._job_ids)} are already disabled"

    def premise(self, cluster: Cluster) -> DisableJobsPremise:
        first, *further = (_job_premise(cluster, job) for job in self._job_ids)
        return DisableJobsPremise(first.through, first.source, first.target, first.before, tuple(further))

    def _by_job(self, premise: DisableJobsPremise) -> dict[str, ChangeJobPremise]:
        return dict(zip(self._job_ids, (premise, *premise.further), strict=True))

    def advice(self, outcome: Outcome[DisableJobsPremise]) -> Iterator[NextStep]:
        if way_back := _rescue_advice(outcome, self._by_job(outcome.premise)):
            yield from way_back
        elif outcome.applied and outcome.premise.further:
            yield remark("The replicas are not updated until you enable each job again with replication.enable")
        elif outcome.applied:
            text = "The replica is not updated until you enable the job again"
            yield pvefleet_step(text, TaskCall("replication.enable", self._job_ids[0]))

    def lanes(self, premise: DisableJobsPremise) -> Iterator[Lane]:
        """Yield one lane for the jobs that are still enabled, because each step locks replication.cfg."""
        enabled = {job: place for job, place in self._by_job(premise).items() if not place.before.disabled}
        if enabled:
            yield Lane(tuple(disable_step(job, through=place.through) for job, place in enabled.items()))


@dataclass(frozen=True, slots=True)
class EnableJob(_ChangeJob):
    """Enable a job, unless it would overwrite data that exists only on its target and that loss is not *accepted*."""

    name = "replication.enable"

    accepted: tuple[str, ...] = ()

    @property
    def summary(self) -> str:
        return f"enable replication job {self.job}"

    @property
    def nothing_to_do_reason(self) -> str:
        return f"replication job {self.job} is already enabled"

    def impact(self, premise: ChangeJobPremise, cluster: Cluster) -> tuple[str, ...]:
        rates = {JobPlace(self.job, premise.source, premise.target): premise.before.rate}
        return *usage_lines(cluster, rates), *longest_replication(cluster, rates)

    def advice(self, outcome: Outcome[ChangeJobPremise]) -> Iterator[NextStep]:
        """Continue a rescue, or suggest a run after a failed one. The scheduler would wait for up to 30 minutes."""
        place = JobPlace(self.job, outcome.premise.source, outcome.premise.target)
        if way_back := _rescue_advice(outcome, {self.job: outcome.premise}):
            yield from way_back
        elif outcome.done and outcome.observe:
            owner = outcome.observe(rescue.READS).replication.owners.get(place.owner)
            state = owner.states.get(place.key) if owner and owner.states else None
            if owner and state and state.fail_count and place.target in (owner.members or ()):
                yield suggest(TaskCall("replication.run", self.job))

    def findings(self, cluster: Cluster) -> Iterator[Finding]:
        view = replication_jobs.quorate_view(cluster)
        if view is not None:
            job = replication_jobs.require_job(view, self.job)
            if job.disabled and (source := view.node_of(job.guest)):
                place = JobPlace(job.id, source, effective_target(view, job))
                if job.guest in held_guests(cluster).or_else(()):
                    yield from filter(None, [data_finding(cluster, compare_with_config(cluster), job.guest)])
                yield from overwrite_findings(cluster, place)
                yield from replica_fit_findings(cluster, (), enabled=(place,))
                yield from deletion_notes(cluster, place)

    def lanes(self, premise: ChangeJobPremise) -> Iterator[Lane]:
        if premise.before.disabled:
            place = JobPlace(self.job, premise.source, premise.target)
            gate = (partial(run_loses_no_data, copy=place, accepted=self.accepted),)
            revert = Revert.on_undo(disable_step(self.job, through=premise.through))
            step = enable_step(self.job, through=premise.through, gate=gate, revert=revert)
            yield Lane((step,))
