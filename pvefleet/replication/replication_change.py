"""``replication.update``, ``schedule``, ``enable`` and ``disable``: the settings of a job changed."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, replace
from functools import partial
from typing import ClassVar

from pvefleet.core.errors import Refused
from pvefleet.core.finding import Finding
from pvefleet.core.program import PROGRAM
from pvefleet.engine.procedure import Lane, Procedure
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.section import Section
from pvefleet.guests import replication_jobs
from pvefleet.guests.copy_fit import nothing_lost, overwritten
from pvefleet.guests.replication_jobs import JobSettings, settings_of
from pvefleet.guests.replication_view import JobPlace
from pvefleet.replication.job_schedule import schedule_findings
from pvefleet.replication.replication_steps import COPY_READS, disable_step, enable_step, update_step


@dataclass(frozen=True, slots=True)
class Premise:
    """What the plan rests on: the node that is asked, those that the next run reads and writes, and the job's settings.

    *source* is empty where there is no such guest.
    """

    through: str
    source: str
    target: str
    before: JobSettings


@dataclass(frozen=True, slots=True)
class _ChangeJob(Procedure[Premise]):
    """What is changed about one job, which has to be there and to stay."""

    reads: ClassVar[frozenset[Section]] = frozenset({Section.REPLICATION})
    premise_type: ClassVar[type[Premise]] = Premise
    status_command: ClassVar[str] = f"{PROGRAM} replication.status"

    job: str

    @property
    def next_command(self) -> str:
        """What comes next."""
        return f"{PROGRAM} replication.status"

    def findings(self, facts: ClusterFacts) -> Iterator[Finding]:  # noqa: ARG002
        """Yield what speaks against it: nothing."""
        yield from ()

    def premise(self, facts: ClusterFacts) -> Premise:
        """Return the job as it is."""
        view = replication_jobs.known_view(facts)
        job = replication_jobs.job_called(view, self.job)
        if job.remove_job:
            raise Refused(f"replication job {job.id} is being removed")
        through, target = replication_jobs.through(view, job.guest), replication_jobs.copies_to(view, job)
        return Premise(through, view.node_of(job.guest), target, settings_of(job))


@dataclass(frozen=True, slots=True)
class UpdateJob(_ChangeJob):
    """Change a job's schedule, rate (in MB per second, 0 for no limit) or comment; None: as it is."""

    name: ClassVar[str] = "replication.update"

    schedule: str | None = None
    rate: float | None = None
    comment: str | None = None

    @property
    def summary(self) -> str:
        """What it does."""
        return f"update replication job {self.job}"

    @property
    def nothing_to_do_reason(self) -> str:
        """Why nothing has to be done, where there is no step."""
        return f"replication job {self.job} already has these settings"

    def findings(self, facts: ClusterFacts) -> Iterator[Finding]:
        """Yield when the new schedule comes, and what is odd about it."""
        view = replication_jobs.view_of_record(facts)
        if view is not None and self.schedule is not None:
            guest = replication_jobs.job_called(view, self.job).guest
            yield from schedule_findings(view, self.job, view.node_of(guest), self.schedule)

    def lanes(self, premise: Premise) -> Iterator[Lane]:
        """Yield the one step; none where the job is so already."""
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
class DisableJob(_ChangeJob):
    """Keep a job from running; its copy ages."""

    name: ClassVar[str] = "replication.disable"

    @property
    def summary(self) -> str:
        """What it does."""
        return f"disable replication job {self.job}"

    @property
    def nothing_to_do_reason(self) -> str:
        """Why nothing has to be done, where there is no step."""
        return f"replication job {self.job} is already disabled"

    @property
    def afterwards(self) -> tuple[str, ...]:
        """It is a standing warning until it is taken back."""
        return (f"The replica is not updated until you enable the job again: {PROGRAM} replication.enable {self.job}",)

    def lanes(self, premise: Premise) -> Iterator[Lane]:
        """Yield the one step; none where the job is disabled already."""
        if not premise.before.disabled:
            yield Lane((disable_step(self.job, through=premise.through),))


@dataclass(frozen=True, slots=True)
class EnableJob(_ChangeJob):
    """Let a job run again, unless that takes away what only its target has, and was not *accepted* as lost."""

    name: ClassVar[str] = "replication.enable"
    reads: ClassVar[frozenset[Section]] = COPY_READS

    accepted: tuple[str, ...] = ()

    @property
    def summary(self) -> str:
        """What it does."""
        return f"enable replication job {self.job}"

    @property
    def nothing_to_do_reason(self) -> str:
        """Why nothing has to be done, where there is no step."""
        return f"replication job {self.job} is already enabled"

    def findings(self, facts: ClusterFacts) -> Iterator[Finding]:
        """Yield what the next run would take away, and that nobody knows."""
        view = replication_jobs.view_of_record(facts)
        if view is not None:
            job = replication_jobs.job_called(view, self.job)
            if job.disabled and (source := view.node_of(job.guest)):
                yield from overwritten(facts, JobPlace(job.id, source, replication_jobs.copies_to(view, job)))

    def lanes(self, premise: Premise) -> Iterator[Lane]:
        """Yield the one step; none where the job is enabled already."""
        if premise.before.disabled:
            copy = JobPlace(self.job, premise.source, premise.target)
            gate = (partial(nothing_lost, copy=copy, accepted=self.accepted),)
            step = enable_step(self.job, through=premise.through, gate=gate, reads=COPY_READS)
            yield Lane((replace(step, undo=disable_step(self.job, through=premise.through)),))
