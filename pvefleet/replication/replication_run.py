"""``replication.run``: have the source node's scheduler run a job now, and wait until the replica is updated."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, field
from functools import partial
from typing import ClassVar

from parsers.replication_cfg import ReplicationJob
from pvefleet.cluster import cluster_health
from pvefleet.cluster.ssh_trust import strangers
from pvefleet.core.finding import Finding
from pvefleet.core.program import PROGRAM
from pvefleet.core.stored_names import stored_as
from pvefleet.engine.procedure import Command, Lane, Procedure, Step
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.health import HOST_KEY
from pvefleet.facts.section import Section
from pvefleet.guests import replication_jobs
from pvefleet.guests.copy_fit import overwritten
from pvefleet.guests.replication_view import JobPlace, ReplicationView
from pvefleet.replication import job_run
from pvefleet.replication.replication_steps import COMMAND_SECONDS, COPY_READS, READS


@dataclass(frozen=True, slots=True)
class Premise:
    """The facts on which a requested run depends. A scheduled run in the meantime does not invalidate the plan.

    Attributes:
        begun: the start of the job's last run as a Unix timestamp; 0 if it never ran.
        running: whether that run is still in progress.
        within: the timeout of the new run, in seconds.
    """

    place: JobPlace
    begun: int = field(compare=False)
    running: bool = field(compare=False)
    within: float = field(compare=False, metadata=stored_as("within"))


@dataclass(frozen=True, slots=True)
class RunJob(Procedure[Premise]):
    """Run a replication job now."""

    name: ClassVar[str] = "replication.run"
    reads: ClassVar[frozenset[Section]] = COPY_READS | {HOST_KEY}
    premise_type: ClassVar[type[Premise]] = Premise
    status_command: ClassVar[str] = f"{PROGRAM} replication.status"

    job: str

    @property
    def summary(self) -> str:
        return f"run replication job {self.job} now"

    @property
    def next_command(self) -> str:
        return f"{PROGRAM} replication.status"

    def findings(self, facts: ClusterFacts) -> Iterator[Finding]:
        """Yield why the scheduler would skip the job, or else what the run would overwrite on the target."""
        view = replication_jobs.view_of_record(facts)
        if view is None:
            return
        job = replication_jobs.job_called(view, self.job)
        place = _place(view, job)
        blockers = tuple(job_run.would_not_run(view, job, place.owner))
        yield from blockers
        if not blockers:
            yield from overwritten(facts, place)
            yield from strangers(facts, {place.target})

    def premise(self, facts: ClusterFacts) -> Premise:
        """Return the job's source and target, and its last run."""
        view = replication_jobs.known_view(facts)
        place = _place(view, replication_jobs.job_called(view, self.job))
        begun, running = job_run.last_begun(view, place)
        return Premise(place, begun, running, job_run.patience(view, place))

    def lanes(self, premise: Premise) -> Iterator[Lane]:
        """Yield the run. First wait for any run in progress, because its snapshot predates this request."""
        place = premise.place
        steps = [run_step(place, since=premise.begun, within=premise.within)]
        if premise.running:
            steps.insert(0, _wait_step(place, premise))
        yield Lane(tuple(steps))


def _place(view: ReplicationView, job: ReplicationJob) -> JobPlace:
    return JobPlace(job.id, replication_jobs.owner_of(view, job.guest), replication_jobs.copies_to(view, job))


def run_step(place: JobPlace, *, since: int, within: float) -> Step:
    """Return the step that triggers a job on its guest's node. On any other node, the command silently does nothing.

    *since* is the start of the job's last run as a Unix timestamp. The new run must succeed *within* that many seconds.
    """
    return Step(
        id=f"run/{place.job}",
        title=f"replicate guest {place.guest} from {place.owner} to {place.target}",
        reads=READS,
        gate=(partial(cluster_health.pmxcfs_writable, node=place.owner),),
        act=(Command(place.owner, ("pvesr", "schedule-now", place.job), COMMAND_SECONDS),),
        done=(partial(job_run.has_copied, place=place, since=since),),
        timeout=within,
        atomic=True,
    )


def _wait_step(place: JobPlace, premise: Premise) -> Step:
    return Step(
        id=f"wait/{place.job}",
        title=f"wait for the current run of replication job {place.job} on {place.owner}",
        reads=READS,
        gate=(),
        act=(),
        done=(partial(job_run.has_ended, place=place, begun=premise.begun),),
        timeout=premise.within,
        atomic=True,
    )
