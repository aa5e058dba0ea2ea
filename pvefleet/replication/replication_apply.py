"""``replication.apply``: the cluster's replication jobs made as a file asks for. A second run finds nothing to do."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from functools import partial
from typing import ClassVar

from pvefleet.cluster.ssh_trust import strangers
from pvefleet.core.finding import Finding
from pvefleet.core.formatting import count, listed
from pvefleet.core.program import PROGRAM
from pvefleet.engine.procedure import Lane, Procedure, Step
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.section import Section
from pvefleet.findings.jobs import JOBS_NOT_ASKED_FOR
from pvefleet.guests import last_copy, replication_jobs
from pvefleet.guests.copy_fit import copied_already, fit_findings, nothing_lost, overwritten
from pvefleet.replication.declared_jobs import Changed, Declaration, difference
from pvefleet.replication.job_schedule import schedule_findings
from pvefleet.replication.replication_delete import removal_findings
from pvefleet.replication.replication_steps import (
    COPY_READS,
    NewJob,
    OldJob,
    Removal,
    create_step,
    delete_step,
    update_step,
)


@dataclass(frozen=True, slots=True)
class Premise:
    """What the plan rests on.

    Attributes:
        surplus: jobs to remove, with their copies.
        orphans: jobs to strike out: their guests are gone, and nobody would remove them.
    """

    through: str
    made: tuple[NewJob, ...]
    changed: tuple[Changed, ...]
    surplus: tuple[OldJob, ...]
    orphans: tuple[OldJob, ...]


@dataclass(frozen=True, slots=True)
class ApplyJobs(Procedure[Premise]):
    """Make, change and remove jobs until they are as declared.

    *prune* removes those that no entry asks for, with their copies. Risks are *accepted* as ``CODE:SUBJECT``.
    """

    name: ClassVar[str] = "replication.apply"
    reads: ClassVar[frozenset[Section]] = COPY_READS | {Section.GUESTS, Section.HOST_KEY}
    premise_type: ClassVar[type[Premise]] = Premise
    status_command: ClassVar[str] = f"{PROGRAM} replication.status"

    entries: tuple[Declaration, ...]
    prune: bool = False
    accepted: tuple[str, ...] = ()

    @property
    def summary(self) -> str:
        """What it does."""
        return "apply the replication jobs declared in the file"

    @property
    def nothing_to_do_reason(self) -> str:
        """Why nothing has to be done, where there is no step."""
        return "the replication jobs already match the file"

    @property
    def next_command(self) -> str:
        """What comes next."""
        return f"{PROGRAM} replication.status"

    def confirmation_text(self, premise: Premise) -> str:
        """Return what has to be typed where copies are deleted: how many."""
        return f"delete {count(len(premise.surplus), 'replica')}" if premise.surplus else ""

    def alternative_confirmations(self, premise: Premise) -> tuple[str, ...]:
        """Return the text that release 0.2.0 asked for."""
        return (f"delete {len(premise.surplus)} copies",) if premise.surplus else ()

    def impact(self, premise: Premise, facts: ClusterFacts) -> tuple[str, ...]:  # noqa: ARG002
        """Return the jobs whose replicas are deleted."""
        if not premise.surplus:
            return ()
        return (
            f"the replicas of these jobs are deleted: {listed([job.id for job in premise.surplus])}",
            "the guests are not interrupted, but can no longer fail over to those targets",
        )

    def findings(self, facts: ClusterFacts) -> Iterator[Finding]:
        """Yield what speaks against each job, and which ones nobody asks for."""
        view = replication_jobs.view_of_record(facts)
        if view is None:
            return
        made, changed, others = difference(facts, view, self.entries)
        yield from fit_findings(facts, made)
        yield from strangers(facts, {place.target for place in made})
        for place, settings in made.items():
            yield from schedule_findings(view, place.job, place.owner, settings.schedule)
        for one in changed:
            if one.after.schedule != one.before.schedule:
                yield from schedule_findings(view, one.id, one.source, one.after.schedule)
            if one.enables:
                yield from overwritten(facts, one.place)
        if self.prune:
            for job in others:
                if view.node_of(job.guest):
                    yield from removal_findings(view, job, deletes=True)
            yield from last_copy.findings(facts, last_copy.copies_of(view, [job.id for job in others]))
        elif others:
            names = [f"{job.id} to {job.target}" for job in others]
            message = f"the file does not declare {count(len(names), 'existing replication job')}"
            yield JOBS_NOT_ASKED_FOR.finding(facts.cluster or "cluster", message, names)

    def premise(self, facts: ClusterFacts) -> Premise:
        """Return what has to be done."""
        view = replication_jobs.known_view(facts)
        made, changed, others = difference(facts, view, self.entries)
        pve_names = {node.name: node.pve_name for node in facts.nodes}
        there = copied_already(facts, made)
        new = tuple(
            NewJob(one.job, one.target, pve_names.get(one.target, one.target), settings, one.job in there)
            for one, settings in made.items()
        )
        going = others if self.prune else []
        surplus = tuple(OldJob(job.id, job.disabled) for job in going if view.node_of(job.guest))
        orphans = tuple(OldJob(job.id) for job in going if not view.node_of(job.guest))
        return Premise(view.speaker, new, tuple(changed), surplus, orphans)

    def lanes(self, premise: Premise) -> Iterator[Lane]:
        """Yield the steps in one lane: whatever writes replication.cfg waits for the same lock."""
        through = premise.through
        steps = [create_step(one, through=through) for one in premise.made]
        steps += [self._update(one, through) for one in premise.changed]
        if premise.surplus:
            steps.append(delete_step(premise.surplus, Removal.DELETE, through=through, name="prune"))
        if premise.orphans:
            steps.append(delete_step(premise.orphans, Removal.FORGET, through=through, name="forget"))
        if steps:
            yield Lane(tuple(steps))

    def _update(self, one: Changed, through: str) -> Step:
        gate = (partial(nothing_lost, copy=one.place, accepted=self.accepted),) if one.enables else ()
        return update_step(one.id, one.target, one.before, one.after, through=through, gate=gate)
