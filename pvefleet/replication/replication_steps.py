"""Steps that make, change, switch off and on, and remove replication jobs, each proven by replication.cfg.

``pvesr`` writes that file alone, through any node that has quorum. The scheduler of the guest's node looks at it once a
minute: it runs jobs, and removes them; a run that has begun goes on.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from enum import StrEnum
from functools import partial

from pvefleet.cluster import cluster_health
from pvefleet.cluster.verdict import Check
from pvefleet.core.formatting import listed
from pvefleet.engine.procedure import Command, Step
from pvefleet.facts.section import Section
from pvefleet.guests import last_copy, replication_jobs
from pvefleet.guests.replication_jobs import JobSettings

READS = frozenset({Section.REPLICATION})
COPY_READS = frozenset({Section.REPLICATION, Section.GUEST_CONFIGS, Section.ZFS})
"""What tells whether a run, or a removal, would take anything away on its target."""
COMMAND_SECONDS = 30.0
"""``pvesr`` takes a second, and waits for up to ten where somebody else writes the file."""
WITHIN = 20.0
REMOVED_WITHIN = 900.0
"""A job is removed by its scheduler's next pass, once those that are due before it have run."""


@dataclass(frozen=True, slots=True)
class NewJob:
    """A job that is to be made.

    Attributes:
        target: the node that is to have the copy, by its name in hosts.toml.
        pve_name: the same by its name in the cluster.
        copied: was there a copy before, which undoing it must not take away?
    """

    id: str
    target: str
    pve_name: str
    settings: JobSettings
    copied: bool = False


@dataclass(frozen=True, slots=True)
class OldJob:
    """A job that is to be removed."""

    id: str
    disabled: bool = False


class Removal(StrEnum):
    """What becomes of the copy when a job is removed."""

    DELETE = "delete"
    """It is deleted, with the job's snapshots on both sides."""
    KEEP = "keep"
    """It stays; the job's snapshots on the source go, and with them what a later job could go on from."""
    FORGET = "forget"
    """The job is struck from the file at once, and nothing else is touched."""


_OPTIONS = {Removal.DELETE: (), Removal.KEEP: ("--keep", "1"), Removal.FORGET: ("--force", "1")}
_TOLD = {
    Removal.DELETE: " and delete the replica",
    Removal.KEEP: " and keep the replica",
    Removal.FORGET: " from replication.cfg without any cleanup",
}
_MARKS = {Removal.DELETE: "full", Removal.KEEP: "local"}
"""How replication.cfg marks a job that its scheduler is to remove."""


def _step(
    step_id: str,
    title: str,
    argv: Sequence[str],
    done: Check,
    *,
    through: str,
    gate: tuple[Check, ...] = (),
    reads: frozenset[Section] = frozenset(),
) -> Step:
    """Return a step of one ``pvesr`` command, asked of a node with quorum; *reads* is what *gate* looks at."""
    return Step(
        id=step_id,
        title=title,
        reads=READS,
        gate_reads=reads,
        gate=(partial(cluster_health.pmxcfs_writable, node=through), *gate),
        act=(Command(through, ("pvesr", *argv), COMMAND_SECONDS),),
        done=(done,),
        timeout=WITHIN,
        atomic=True,
    )


def disable_step(job: str, *, through: str, until: str = "") -> Step:
    """Return the step that keeps a job from running, until the step with the id *until* enables it again."""
    disabled = partial(replication_jobs.disabled, job=job)
    step = _step(f"disable/{job}", f"disable replication job {job}", ("disable", job), disabled, through=through)
    return replace(step, undo=None if until else enable_step(job, through=through), restored_by=until)


def enable_step(
    job: str, *, through: str, gate: tuple[Check, ...] = (), reads: frozenset[Section] = frozenset()
) -> Step:
    """Return the step that lets a job run again. Its next run makes its target an exact copy of its source.

    So *gate* proves that the target holds nothing that is still needed. The step has no undo: mostly it is what puts
    back a :func:`disable_step`.
    """
    enabled = partial(replication_jobs.enabled, job=job)
    title = f"enable replication job {job}"
    return _step(f"enable/{job}", title, ("enable", job), enabled, through=through, gate=gate, reads=reads)


def create_step(new: NewJob, *, through: str) -> Step:
    """Return the step that makes a job. Its first run is due at once, and sends everything."""
    settings = new.settings
    argv = ["create-local-job", new.id, new.pve_name, "--schedule", settings.schedule]
    argv += ["--rate", f"{settings.rate:g}"] if settings.rate is not None else []
    argv += ["--comment", settings.comment] if settings.comment else []
    argv += ["--disable", "1"] if settings.disabled else []
    made = partial(replication_jobs.is_set, job=new.id, target=new.target, settings=settings)
    step = _step(f"create/{new.id}", f"create replication job {new.id} to {new.target}", argv, made, through=through)
    back = delete_step((OldJob(new.id),), Removal.KEEP if new.copied else Removal.DELETE, through=through)
    return replace(step, undo=back)


def update_step(
    job: str,
    target: str,
    before: JobSettings,
    after: JobSettings,
    *,
    through: str,
    gate: tuple[Check, ...] = (),
) -> Step:
    """Return the step that gives a job to *target* other settings, and takes them back when it is undone.

    Where that enables the job *gate* proves that the target holds nothing that is still needed.
    """
    step = _step(
        f"update/{job}",
        f"update replication job {job}",
        ("update", job, *_changes(before, after)),
        partial(replication_jobs.is_set, job=job, target=target, settings=after),
        through=through,
        gate=gate,
        reads=COPY_READS if gate else frozenset(),
    )
    back = _step(
        f"restore/{job}",
        f"restore the previous settings of replication job {job}",
        ("update", job, *_changes(after, before)),
        partial(replication_jobs.is_set, job=job, target=target, settings=before),
        through=through,
    )
    return replace(step, undo=back)


def delete_step(jobs: Sequence[OldJob], how: Removal, *, through: str, name: str = "") -> Step:
    """Return the step that removes jobs: all are marked first, and waited for together. *name* is its id."""
    act = []
    for job in jobs:
        act.append(Command(through, ("pvesr", "delete", job.id, *_OPTIONS[how]), COMMAND_SECONDS))
        if job.disabled and how is not Removal.FORGET:
            # Schedulers of before April 2025 never come to a disabled job. Once it is marked nothing runs it any more.
            act.append(Command(through, ("pvesr", "enable", job.id), COMMAND_SECONDS))
    ids = tuple(job.id for job in jobs)
    gone = partial(replication_jobs.absent, jobs=ids)
    last = (partial(last_copy.copies_spare, jobs=ids),) if how is Removal.DELETE else ()
    return Step(
        id=name or f"delete/{ids[0]}",
        title=f"remove replication {'job' if len(ids) == 1 else 'jobs'} {listed(ids)}{_TOLD[how]}",
        reads=READS,
        gate_reads=COPY_READS if how is Removal.DELETE else frozenset(),
        gate=(partial(cluster_health.pmxcfs_writable, node=through), *last),
        act=tuple(act),
        done=(partial(replication_jobs.removing, jobs=ids, how=_MARKS[how]) if how in _MARKS else gone,),
        settled=(gone,),
        timeout=REMOVED_WITHIN,
        atomic=True,
    )


def _changes(before: JobSettings, after: JobSettings) -> Iterator[str]:
    """Yield the options of ``pvesr update`` that lead from one to the other."""
    if after.schedule != before.schedule:
        yield from ("--schedule", after.schedule)
    if after.rate is not None and after.rate != before.rate:
        yield from ("--rate", f"{after.rate:g}")
    if after.comment and after.comment != before.comment:
        yield from ("--comment", after.comment)
    if after.disabled != before.disabled:
        yield from ("--disable", str(int(after.disabled)))
    gone = ["rate"] if before.rate is not None and after.rate is None else []
    gone += ["comment"] if before.comment and not after.comment else []
    if gone:
        yield from ("--delete", ",".join(gone))
