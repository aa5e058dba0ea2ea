"""The plan and the steps that delete snapshots of one guest, after the replication jobs that must run first."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Sequence
from dataclasses import dataclass, field
from functools import lru_cache, partial

from pvefleet.core.advice import NextStep, pvefleet_step
from pvefleet.core.findings.snapshots import DELETION_BLOCKERS_UNKNOWN, DELETION_IMPOSSIBLE
from pvefleet.core.task_call import TaskCall
from pvefleet.engine.commands import Command
from pvefleet.engine.detached import watch_queue
from pvefleet.engine.steps import ActionStep, OnResume
from pvefleet.engine.targets import Access, Target
from pvefleet.engine.transfer_watch import Transfers
from pvefleet.facts.base import NO_BASE
from pvefleet.facts.guests.transfers import TransferKind
from pvefleet.features.guests.locks.removal import unlock_command
from pvefleet.features.guests.replicas import snapshot_disks
from pvefleet.features.guests.replicas.snapshot_disks import jobs_of, jobs_to_run_first
from pvefleet.features.guests.steps import guest_marks
from pvefleet.features.guests.steps.diagnosis import guest_diagnosis
from pvefleet.features.guests.steps.guest_lanes import TASK_SECONDS, PlacedGuest, place_of
from pvefleet.features.guests.thin_pools import unwritable_pools_of
from pvefleet.features.replication import run_checks
from pvefleet.features.replication.run import run_job_step
from pvefleet.features.snapshots import delete_checks, references
from pvefleet.features.snapshots.node_tasks import queue_deletion
from pvefleet.features.snapshots.prerequisites import deletion_obstacles
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests.guest import Guest
from pvefleet.model.nodes.thin_pools import PoolFault
from pvefleet.model.replicas.jobs import JobPlace
from pvefleet.model.runs import detached_tasks as detached
from pvefleet.model.verdict import Check, is_blocked

_STALE_LOCK = "snapshot-delete"
"""The lock that a killed deletion leaves behind."""
_MISSING_ON_DISK = "could not find any snapshots to destroy"


@dataclass(frozen=True, slots=True)
class JobToRun:
    """A replication job that must run before the procedure continues.

    Attributes:
        since: the start time of the job's last run.
        within: the timeout for the new run, in seconds.
    """

    place: JobPlace
    since: int = field(compare=False)
    within: float = field(compare=False)


@dataclass(frozen=True, slots=True)
class GuestDeletions:
    """The snapshots to delete from one guest.

    Attributes:
        names: the snapshots, in the order in which they are deleted.
        forced: those of *names* that need a forced deletion, which the operator has accepted.
        held: snapshots that a finding keeps from being deleted, each with the reason. Their steps come last.
        jobs: the replication jobs that must run first.
        ready: the IDs of the guest's runnable replication jobs, in case Proxmox VE requires a run during a deletion.
        recheck: pairs of a name and a ZFS snapshot whose holds the deletion waits for. The other deletions skip this
            gate, because it lists all snapshots on every node.
        unchecked: why nothing is deleted, if the disks could not be checked. It is excluded from comparisons, so that
            one timeout does not cancel the run for all guests.
    """

    place: PlacedGuest
    names: tuple[str, ...]
    forced: tuple[str, ...] = ()
    held: tuple[tuple[str, str], ...] = ()
    jobs: tuple[JobToRun, ...] = ()
    ready: tuple[str, ...] = field(default=(), compare=False)
    recheck: tuple[tuple[str, str], ...] = field(default=(), compare=False)
    unchecked: str = field(default="", compare=False)


def read_only_pools(cluster: Cluster, guest: Guest) -> list[PoolFault]:
    """Return the faults of the guest's thin pools that prevent a deletion."""
    return [fault for fault in unwritable_pools_of(cluster, guest) if not fault.allows_deletion]


def plan_deletions(
    cluster: Cluster, guest: Guest, names: Sequence[str], accepted: Collection[str], *, after_snapshot: bool = False
) -> GuestDeletions:
    """Plan the deletion of the snapshots *names* in that order. *accepted* holds ``CODE:SUBJECT`` entries."""
    needs_force = delete_checks.snapshots_needing_force(cluster, guest, tuple(names))
    blockers = references.deletion_blockers(cluster, guest, tuple(names))
    risks = [(name, f"{code}:{guest.vmid}/{name}", reason) for name, (code, reason) in needs_force.items()]
    risks += [
        (name, f"{finding.code}:{finding.subject}", finding.message)
        for name, findings in blockers.findings.items()
        for finding in findings
    ]
    obstacles = deletion_obstacles(cluster, guest, names, after_snapshot=after_snapshot)
    risks += [(name, f"{DELETION_IMPOSSIBLE}:{guest.vmid}", obstacle.why) for name, obstacle in obstacles.items()]
    for fault in read_only_pools(cluster, guest):
        risks += [(name, f"{DELETION_IMPOSSIBLE}:{guest.vmid}", fault.message) for name in names]
    blocked = {name: f"{reason} ({key})" for name, key, reason in risks if key not in accepted}
    unknown_key = f"{DELETION_BLOCKERS_UNKNOWN}:{guest.node}"
    # Do not wait for a job that cannot run: the deletion then reports the problem immediately.
    runnable_jobs = (
        [job for job in jobs_of(cluster, guest) if not delete_checks.why_job_cannot_run(cluster, job)] if names else []
    )
    # An unavailable pool lists no replication snapshots, which does not mean that a job has to run.
    required_jobs = jobs_to_run_first(cluster, guest) if runnable_jobs and not blockers.unknown else ()
    return GuestDeletions(
        place_of(cluster, guest),
        tuple(name for name in names if name not in blocked),
        tuple(name for name in needs_force if name not in blocked),
        tuple(blocked.items()),
        tuple(job_to_run(cluster, job) for job in runnable_jobs if job in required_jobs),
        tuple(job.job for job in runnable_jobs),
        blockers.recheck,
        f"{blockers.unknown} ({unknown_key})" if blockers.unknown and unknown_key not in accepted else "",
    )


def deletion_steps(
    planned: GuestDeletions,
    *,
    wait: float,
    max_parallel: int,
    gate_for: Callable[[str], tuple[Check, ...]] | None = None,
    job_prefix: str = "",
) -> Iterator[ActionStep]:
    """Yield the steps for one guest: the replication jobs that must run first, then one deletion after another.

    *wait* is the time in seconds to wait for the guest. *max_parallel* limits the concurrent tasks on the guest's node.
    *gate_for* returns further checks for a snapshot's name. The IDs of the jobs' steps start with *job_prefix*.
    """
    for job in planned.jobs:
        yield replication_step(job, id_prefix=job_prefix)
    for name in planned.names:
        gate: list[Check] = []
        rechecked = tuple(snapshot for deleted, snapshot in planned.recheck if deleted == name)
        if rechecked:
            gate.append(partial(references.snapshots_are_unreferenced, node=planned.place.node, snapshots=rechecked))
        if gate_for:
            gate += gate_for(name)
        yield _deletion_step(planned, name, wait=wait, max_parallel=max_parallel, gate=gate, blocked=planned.unchecked)
    for name, reason in planned.held:
        yield _deletion_step(planned, name, wait=0.0, max_parallel=max_parallel, gate=(), blocked=reason)


def job_to_run(cluster: Cluster, place: JobPlace) -> JobToRun:
    """Return the job with the start time of its last run and the timeout for its next run."""
    view = cluster.replication
    since, _ = run_checks.last_run_start(view, place)
    return JobToRun(place, since, run_checks.run_timeout(view, place))


def replication_step(job: JobToRun, *, id_prefix: str = "") -> ActionStep:
    """Return a step that runs the job, unless every disk has the snapshot of the job's last successful run."""
    return run_job_step(
        job.place,
        since=job.since,
        timeout=job.within,
        id_prefix=id_prefix,
        needed_for=partial(snapshot_disks.job_has_replicated, place=job.place),
    )


def _deletion_step(
    planned: GuestDeletions, name: str, *, wait: float, max_parallel: int, gate: Sequence[Check], blocked: str
) -> ActionStep:
    """Return a step that deletes a snapshot. *gate* adds checks.

    *blocked* is the reason why the plan must keep the snapshot: the step is then refused.
    """
    place, force = planned.place, name in planned.forced
    node, vmid = place.node, place.vmid
    own_gate, unlock = _gate_and_unlock(place, force=force)
    return ActionStep(
        id=f"delete/{vmid}/{name}",
        title=f"{'force-delete' if force else 'delete'} snapshot {name} of {place.label}",
        base=NO_BASE,
        # Locks and tasks are checked again on the node, and the task starts only when its turn in the queue comes.
        allow_cached_facts=True,
        gate=(partial(is_blocked, reason=blocked),) if blocked else (*own_gate, *gate),
        gate_timeout=wait,
        act=(unlock, queue_deletion(place, name, force=force, jobs=planned.ready, max_parallel=max_parallel)),
        targets=(Target(vmid, task="delsnapshot"), Target(vmid, Access.DISCARDS, snapshot=name)),
        on_resume=OnResume.REPORT,
        done=(partial(guest_marks.lacks_snapshot, node=node, vmid=vmid, name=name),),
        settled=(
            partial(
                guest_marks.snapshot_task_succeeded, node=node, vmid=vmid, task=place.task, name=name, creates=False
            ),
        ),
        watch=(watch_queue(node),),
        timeout=TASK_SECONDS,
        transfers=Transfers(TransferKind.DELETION, node, (vmid,)),
        diagnosis=guest_diagnosis((vmid,), lambda cluster, guest: deletion_obstacles(cluster, guest, (name,)).values()),
        leftovers=partial(_forced_deletion_repair, place=place, name=name),
    )


def _forced_deletion_repair(cluster: Cluster, *, place: PlacedGuest, name: str) -> Iterator[NextStep]:
    """Yield a new deletion if a disk has already lost the snapshot. Only a new plan can accept a forced deletion."""
    task = detached.task_on(cluster, node=place.node, task=place.task)
    if task is not None and _MISSING_ON_DISK in task.failure:
        note = f"Delete the rest of snapshot {name} of {place.label}"
        yield pvefleet_step(note, TaskCall("snapshot.delete", place.vmid, name))


@lru_cache(maxsize=64)
def _gate_and_unlock(place: PlacedGuest, *, force: bool) -> tuple[tuple[Check, ...], Command]:
    """Return the gate of a deletion and the command that removes a stale lock. All snapshots of a guest share them."""
    locks = (_STALE_LOCK, "snapshot") if force else (_STALE_LOCK,)
    gate = (
        partial(guest_marks.is_free_to_change, node=place.node, vmid=place.vmid, removable_locks=locks),
        partial(detached.is_not_running, node=place.node, task=place.task),
    )
    return gate, unlock_command(place, locks, only_if="only if an interrupted deletion left a stale lock")
