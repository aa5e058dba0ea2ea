"""Steps that create, change, disable, enable and remove replication jobs. Each is verified in replication.cfg.

``pvesr`` only writes that file, and works on any quorate node. The scheduler on the guest's node reads the file once a
minute, and then runs or removes jobs. A run that has already started continues.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from enum import StrEnum
from functools import partial

from pvefleet.core.comments import EXISTING, CommentOwner
from pvefleet.core.formatting import listed
from pvefleet.engine import expected_findings
from pvefleet.engine.commands import Command
from pvefleet.engine.comment_commands import with_comment_change
from pvefleet.engine.consequences import Consequences
from pvefleet.engine.expected_findings import Expected
from pvefleet.engine.steps import ActionStep, Revert
from pvefleet.engine.targets import Access, Target, job_targets
from pvefleet.features.guests.placement.replica_fit import enabling_loses_no_data, jobs_with_existing_replica
from pvefleet.features.guests.replicas import jobs as replication_jobs
from pvefleet.features.guests.replicas import last_copy
from pvefleet.features.guests.replicas.jobs import JobSettings
from pvefleet.model import cluster_health
from pvefleet.model.cluster import Cluster
from pvefleet.model.replicas.jobs import JobPlace, effective_target
from pvefleet.model.verdict import MET, Check, Verdict, first_unmet

COMMAND_TIMEOUT = 30.0
"""Timeout of ``pvesr``. It takes a second, and waits up to ten more if another process is writing the file."""
STEP_TIMEOUT = 20.0
REMOVAL_TIMEOUT = 900.0
"""Timeout of a removal. The scheduler removes the job on its next pass, after running the jobs that are due first."""


@dataclass(frozen=True, slots=True)
class NewJob:
    """A replication job to create.

    Attributes:
        target: the node that receives the replica, by its name in hosts.toml.
        pve_name: the Proxmox VE name of that node.
        copied: whether a replica already existed, in which case an undo must not delete it.
    """

    id: str
    target: str
    pve_name: str
    settings: JobSettings
    copied: bool = False


def new_jobs(cluster: Cluster, wanted: Mapping[JobPlace, JobSettings]) -> tuple[NewJob, ...]:
    """Return the jobs to create at these places."""
    with_replica = jobs_with_existing_replica(cluster, wanted)
    return tuple(
        NewJob(place.job, place.target, cluster.names.in_cluster(place.target), settings, place.job in with_replica)
        for place, settings in wanted.items()
    )


@dataclass(frozen=True, slots=True)
class OldJob:
    """A replication job to remove."""

    id: str
    disabled: bool = False


class RemovalMode(StrEnum):
    """What happens to the replica when its job is removed."""

    DELETE = "delete"
    """Delete the replica, and the job's snapshots on both nodes."""
    KEEP = "keep"
    """Keep the replica but delete the job's snapshots on the source, so a later job cannot continue incrementally."""
    FORGET = "forget"
    """Delete the job from replication.cfg immediately, and change nothing else."""


_UPDATE_ACCESS = (Access.DISCARDS, Access.CREATES)
_OPTIONS = {RemovalMode.DELETE: (), RemovalMode.KEEP: ("--keep", "1"), RemovalMode.FORGET: ("--force", "1")}
_TITLE_SUFFIXES = {
    RemovalMode.DELETE: " and delete the replica",
    RemovalMode.KEEP: " and keep the replica",
    RemovalMode.FORGET: " from replication.cfg without any cleanup",
}
_MARKS = {RemovalMode.DELETE: "full", RemovalMode.KEEP: "local"}
"""The ``remove_job`` values with which replication.cfg marks a job for removal by the scheduler."""
_ENABLE_MARKED = """\
mark=$(timeout 10 sed -n "/^local: $1\\$/,/^\\$/s/^[[:space:]]*remove_job //p" /etc/pve/replication.cfg)
[ "$mark" = "$2" ] || { echo "job $1 is not marked for removal and stays disabled"; exit 1; }
exec pvesr enable "$1"
"""
"""Enables the job $1 if it has the mark $2. A marked job never replicates, but any other job would overwrite data."""


def _step(
    step_id: str,
    title: str,
    argv: Sequence[str],
    done: Check,
    *accesses: Access,
    through: str,
    gate: tuple[Check, ...] = (),
    revert: Revert | None = None,
    expects: tuple[Expected, ...] = (),
    comments: tuple[str, str] = ("", ""),
) -> ActionStep:
    """Return a step that runs one ``pvesr`` command on a quorate node. *argv* starts with the verb and the job.

    *comments* are those of the job before and after the command.
    """
    command = Command(through, ("pvesr", *argv), COMMAND_TIMEOUT)
    return ActionStep(
        id=step_id,
        title=title,
        gate=(partial(cluster_health.is_pmxcfs_writable, node=through), *gate),
        act=(with_comment_change(command, CommentOwner.JOB, argv[1], *comments),),
        targets=job_targets(argv[1], *accesses),
        done=(done,),
        timeout=STEP_TIMEOUT,
        expects=expects,
        revert=revert,
        atomic=True,
    )


def disable_step(job: str, *, through: str) -> ActionStep:
    """Return the step that disables a job. Its undo enables the job if that loses no data."""
    undo = enable_step(job, through=through, gate=(partial(enabling_loses_no_data, job=job),))
    return _step(
        f"disable/{job}",
        f"disable replication job {job}",
        ("disable", job),
        partial(replication_jobs.job_is_disabled, job=job),
        through=through,
        expects=expected_findings.disabled_jobs(job, until=""),
        revert=Revert.on_undo(undo),
    )


def enable_step(job: str, *, through: str, gate: tuple[Check, ...] = (), revert: Revert | None = None) -> ActionStep:
    """Return the step that enables a job. Its next run makes the target an exact copy of the source.

    *gate* must therefore prove that the target holds no data that is still needed.
    """
    enabled = partial(replication_jobs.job_is_enabled, job=job)
    title = f"enable replication job {job}"
    return _step(f"enable/{job}", title, ("enable", job), enabled, through=through, gate=gate, revert=revert)


def create_step(new: NewJob, *, through: str) -> ActionStep:
    """Return the step that creates a job. Its first run is due immediately and sends all data."""
    settings = new.settings
    argv = ["create-local-job", new.id, new.pve_name, "--schedule", settings.schedule]
    argv += ["--rate", f"{settings.rate:g}"] if settings.rate is not None else []
    argv += ["--comment", settings.comment] if settings.comment else []
    argv += ["--disable", "1"] if settings.disabled else []
    created = partial(replication_jobs.job_has_settings, job=new.id, target=new.target, settings=settings)
    title = f"create replication job {new.id} to {new.target}"

    undo = delete_step((OldJob(new.id),), RemovalMode.KEEP if new.copied else RemovalMode.DELETE, through=through)
    return _step(f"create/{new.id}", title, argv, created, Access.CREATES, through=through, revert=Revert.on_undo(undo))


def update_step(
    job: str, target: str, before: JobSettings, after: JobSettings, *, through: str, gate: tuple[Check, ...] = ()
) -> ActionStep:
    """Return the step that changes the settings of a job to *target*. Its undo restores the previous settings.

    If the change enables the job, *gate* must prove that the target holds no data that is still needed.
    """
    has_settings = partial(replication_jobs.job_has_settings, job=job, target=target)
    undo = _step(
        f"restore/{job}",
        f"restore the previous settings of replication job {job}",
        ("update", job, *_update_options(after, before)),
        partial(has_settings, settings=before, replaced=after.comment),
        *_UPDATE_ACCESS,
        through=through,
        gate=(partial(enabling_loses_no_data, job=job),) if after.disabled and not before.disabled else (),
        comments=(after.comment, before.comment),
    )
    return _step(
        f"update/{job}",
        f"update replication job {job}",
        ("update", job, *_update_options(before, after)),
        partial(has_settings, settings=after),
        *_UPDATE_ACCESS,
        through=through,
        gate=gate,
        comments=(before.comment, after.comment),
        revert=Revert.on_undo(undo),
    )


def delete_step(
    jobs: Sequence[OldJob],
    mode: RemovalMode,
    *,
    through: str,
    step_id: str = "",
    gate: Sequence[Check] = (),
    targets: tuple[Target, ...] = (),
    only_to: str = "",
    atomic: bool = True,
) -> ActionStep:
    """Return the step that marks all *jobs* for removal and then waits for them together.

    *gate* adds checks, and *targets* replaces the jobs as the objects whose identity is checked. With *only_to*,
    the step is complete as soon as none of the jobs replicates to that node.
    """
    act = []
    for job in jobs:
        act.append(Command(through, ("pvesr", "delete", job.id, *_OPTIONS[mode]), COMMAND_TIMEOUT))
        if job.disabled and mode is not RemovalMode.FORGET:
            act.append(_enable_marked_command(job.id, _MARKS[mode], through))
    ids = tuple(job.id for job in jobs)
    gone: Check = partial(replication_jobs.jobs_are_removed, jobs=ids)
    done: tuple[Check, ...] = (gone,)
    if mode in _MARKS:
        done = (
            partial(replication_jobs.jobs_marked_for_removal, jobs=ids, how=_MARKS[mode]),
            *(partial(_is_enabled_or_removed, job=job.id) for job in jobs if job.disabled),
        )
    if only_to:
        done = (partial(_passes_or_not_targeted, checks=done, jobs=ids, node=only_to),)
        gone = partial(_passes_or_not_targeted, checks=(gone,), jobs=ids, node=only_to)
    last_copy_gate = (partial(last_copy.data_survives_job_removal, jobs=ids),) if mode is RemovalMode.DELETE else ()
    return ActionStep(
        id=step_id or f"delete/{ids[0]}",
        title=f"remove replication {'job' if len(ids) == 1 else 'jobs'} {listed(ids)}{_TITLE_SUFFIXES[mode]}",
        gate=(partial(cluster_health.is_pmxcfs_writable, node=through), *last_copy_gate, *gate),
        continues_after_failure=True,
        act=tuple(act),
        targets=targets or tuple(target for job in ids for target in job_targets(job, Access.DISCARDS)),
        consequences=Consequences(deletes_replicas=ids) if mode is RemovalMode.DELETE else None,
        done=done,
        settled=(gone,),
        timeout=REMOVAL_TIMEOUT,
        atomic=atomic,
    )


def _passes_or_not_targeted(cluster: Cluster, *, checks: tuple[Check, ...], jobs: Sequence[str], node: str) -> Verdict:
    """Check that *checks* pass, or that none of *jobs* targets *node*."""
    view = replication_jobs.quorate_view(cluster)
    targets_node = view is None or any(job.id in jobs and effective_target(view, job) == node for job in view.jobs)
    return first_unmet(checks, cluster) if targets_node else MET


def _enable_marked_command(job: str, mark: str, through: str) -> Command:
    """Return the command that enables a job, because schedulers older than April 2025 never remove a disabled job."""
    argv = ("/bin/sh", "-c", _ENABLE_MARKED, "pvefleet-enable-marked", job, mark)
    return Command(through, argv, COMMAND_TIMEOUT, note=f"pvesr enable {job}, if the job is marked for removal")


def _is_enabled_or_removed(cluster: Cluster, *, job: str) -> Verdict:
    removed = replication_jobs.jobs_are_removed(cluster, jobs=(job,))
    return removed if removed.met else replication_jobs.job_is_enabled(cluster, job=job)


def _update_options(before: JobSettings, after: JobSettings) -> Iterator[str]:
    """Yield the ``pvesr update`` options that change *before* into *after*."""
    if after.schedule != before.schedule:
        yield from ("--schedule", after.schedule)
    if after.rate is not None and after.rate != before.rate:
        yield from ("--rate", f"{after.rate:g}")
    if after.comment and after.comment != before.comment:
        yield from (f"--comment={EXISTING}",) if after.comment == EXISTING else ("--comment", after.comment)
    if after.disabled != before.disabled:
        yield from ("--disable", str(int(after.disabled)))
    unset = ["rate"] if before.rate is not None and after.rate is None else []
    unset += ["comment"] if before.comment and not after.comment else []
    if unset:
        yield from ("--delete", ",".join(unset))
