"""``snapshot.delete`` and ``snapshot.prune``: delete each guest's snapshots oldest first, with guests in parallel."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Sequence
from dataclasses import dataclass, field, replace
from functools import lru_cache, partial

from pvefleet.core.advice import NextStep, pvefleet_step, suggest
from pvefleet.core.errors import Refused
from pvefleet.core.finding import Finding
from pvefleet.core.findings.snapshots import (
    DELETION_BLOCKERS_UNKNOWN,
    DELETION_IMPOSSIBLE,
    GUESTS_WITHOUT_DISKS,
    SNAPSHOTS_UNKNOWN,
)
from pvefleet.core.formatting import count, listed, named
from pvefleet.core.task_call import TaskCall
from pvefleet.engine.commands import Command
from pvefleet.engine.detached import watch_queue
from pvefleet.engine.lanes import Lane
from pvefleet.engine.procedure import NothingToDo, Procedure, Traits
from pvefleet.engine.steps import ActionStep, OnResume
from pvefleet.engine.targets import Access, Target
from pvefleet.engine.transfer_watch import Transfers
from pvefleet.facts.base import NO_BASE, QUORUM
from pvefleet.facts.guests.configs import GUEST_CONFIGS
from pvefleet.facts.guests.listing import GUESTS
from pvefleet.facts.guests.replication import REPLICATION
from pvefleet.facts.guests.transfers import TransferKind
from pvefleet.facts.storage.device_mapper import MAPPED_DEVICES
from pvefleet.facts.storage.volumes import VOLUMES
from pvefleet.facts.storage.zfs import ZFS
from pvefleet.features.guests.locks.removal import unlock_command
from pvefleet.features.guests.replicas import lost_disks, snapshot_disks
from pvefleet.features.guests.replicas.lost_disks import WithoutDisks
from pvefleet.features.guests.replicas.snapshot_disks import jobs_of, jobs_to_run_first
from pvefleet.features.guests.selection import SelectedGuests, require_guest_list, select_guests
from pvefleet.features.guests.steps import guest_marks
from pvefleet.features.guests.steps.diagnosis import guest_diagnosis
from pvefleet.features.guests.steps.guest_lanes import READS, TASK_SECONDS, Limits, PlacedGuest, place_of
from pvefleet.features.guests.thin_pools import unwritable_pools_of
from pvefleet.features.replication import run_checks
from pvefleet.features.replication.run import run_job_step
from pvefleet.features.snapshots import clocks, delete_checks, references, snapshot_guests
from pvefleet.features.snapshots.delete_checks import Series
from pvefleet.features.snapshots.node_tasks import queue_deletion
from pvefleet.features.snapshots.prerequisites import deletion_obstacles
from pvefleet.features.snapshots.retention import Keep
from pvefleet.features.snapshots.snapshot_guests import finding_for_guests
from pvefleet.features.snapshots.sources.qemu_versions import QEMU_VERSIONS
from pvefleet.features.snapshots.sources.zfs_references import ZFS_REFERENCES
from pvefleet.model.cached_per_facts import cached_per_facts
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests.guest import Guest, GuestState
from pvefleet.model.nodes.thin_pools import PoolFault
from pvefleet.model.replicas.jobs import JobPlace
from pvefleet.model.runs import detached_tasks as detached
from pvefleet.model.verdict import MET, Check, Verdict, failed_permanently, is_blocked, unmet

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


@dataclass(frozen=True, slots=True)
class Premise:
    """The snapshots to delete, by guest."""

    going: tuple[GuestDeletions, ...]


@dataclass(frozen=True, slots=True)
class _Selection:
    """The guests and snapshots that a command line selects.

    Attributes:
        deletions: the guests that lose snapshots, ordered by VMID, each with the snapshot names in deletion order.
        spared: the guests that keep their snapshots, because their data exists only on other nodes.
    """

    selection: SelectedGuests
    deletions: tuple[tuple[Guest, tuple[str, ...]], ...]
    spared: tuple[WithoutDisks, ...]


@dataclass(frozen=True, slots=True, kw_only=True)
class _Deletion(Procedure[Premise]):
    """The base of both commands, which differ only in the snapshots that they select.

    Attributes:
        guests: the selector.
        on: the nodes to which the selector is restricted; empty for the whole cluster.
        wait: seconds to wait for a guest that is locked or being replicated.
        accepted: the accepted risks, as ``CODE:SUBJECT``.
    """

    reads = frozenset(
        {QUORUM, GUEST_CONFIGS, GUESTS, REPLICATION, ZFS, ZFS_REFERENCES, QEMU_VERSIONS, MAPPED_DEVICES, *READS}
    )
    traits = Traits(stops_all=False, status_task="guest.list", next_task="snapshot.list")

    guests: str
    on: tuple[str, ...] = ()
    wait: float = 600.0
    limits: Limits = field(default_factory=Limits)
    accepted: tuple[str, ...] = ()

    def names(self, cluster: Cluster, guest: Guest) -> Sequence[str]:
        """Return the names of the snapshots to delete from *guest*, in deletion order."""
        raise NotImplementedError

    @property
    def _after_snapshot(self) -> bool:
        """Whether a new snapshot is taken before the deletions."""
        return False

    def impact(self, premise: Premise, cluster: Cluster) -> tuple[str, ...]:
        affected = [deletion for deletion in premise.going if deletion.names]
        if not affected:
            return ()
        snapshots = count(sum(len(deletion.names) for deletion in affected), "snapshot")
        vmids = {deletion.place.vmid for deletion in affected}
        guests = (guest for guest, _ in self._selection(cluster).deletions if guest.vmid in vmids)
        pausing = [guest.vmid for guest in guests if delete_checks.may_pause(cluster, guest)]
        owners = f"{'guest' if len(vmids) == 1 else 'guests'} {listed(sorted(vmids))}"
        return (
            f"{snapshots} of {owners} will be deleted permanently",
            f"VMs that may pause during the deletion: {listed(pausing)}" if pausing else "no guest is stopped",
        )

    def findings(self, cluster: Cluster) -> Iterator[Finding]:
        chosen, subject = self._selection(cluster), cluster.name or "cluster"
        unknown = {
            guest.vmid: reason
            for guest in chosen.selection.guests
            if (reason := snapshot_guests.why_snapshots_unknown(guest))
        }
        yield from finding_for_guests(
            SNAPSHOTS_UNKNOWN, subject, "the snapshots of these guests could not be read:", unknown
        )
        spared = {guest.vmid: f"missing on {guest.node}: {', '.join(guest.missing)}" for guest in chosen.spared}
        message = "no snapshots are deleted from these guests, because their disks are missing:"
        yield from finding_for_guests(GUESTS_WITHOUT_DISKS, subject, message, spared)
        affected = tuple(guest for guest, _ in chosen.deletions)
        yield from snapshot_guests.selection_findings(cluster, replace(chosen.selection, guests=affected, templates=()))
        for guest in affected:
            for fault in _read_only_pools(cluster, guest):
                message = f"cannot delete snapshots of guest {guest.vmid}: {fault.message}"
                yield DELETION_IMPOSSIBLE.finding(str(guest.vmid), message, fix=fault.finding().advice)
        yield from delete_checks.removal_findings(cluster, chosen.deletions, after_snapshot=self._after_snapshot)

    def planned_deletions(self, cluster: Cluster) -> Premise:
        """Return the deletions, which may be none. Raise Refused if the guest list was not read."""
        selected = self._selection(cluster).deletions
        if not self._selection(cluster).selection.guests:
            require_guest_list(cluster)
        plan = partial(plan_deletions, cluster, accepted=self.accepted, after_snapshot=self._after_snapshot)
        return Premise(tuple(plan(guest, names) for guest, names in selected))

    def lanes(self, premise: Premise) -> Iterator[Lane]:
        """Yield a lane for each guest: the replication jobs that must run first, then one deletion after another."""
        for deletion in premise.going:
            gate_for = partial(self._further_gate, deletion)
            steps = tuple(deletion_steps(deletion, wait=self.wait, max_parallel=self.limits.node, gate_for=gate_for))
            yield deletion.place.lane(steps, self.limits)

    def _further_gate(self, deletion: GuestDeletions, name: str) -> tuple[Check, ...]:  # noqa: ARG002
        """Return the checks that the deletion of the snapshot *name* needs besides those of every deletion."""
        return ()

    def _selection(self, cluster: Cluster) -> _Selection:
        """Return the selection. It is cached, because findings and premise both need it for up to 100,000 snapshots."""
        return _cached_selection(cluster, replace(self, accepted=()))

    def _select(self, cluster: Cluster) -> _Selection:
        selection = select_guests(cluster, self.guests, self.on)
        candidates = ((guest, tuple(self.names(cluster, guest))) for guest in (*selection.guests, *selection.templates))
        affected = sorted(((guest, names) for guest, names in candidates if names), key=lambda pair: pair[0].vmid)
        lost = lost_disks.guests_without_disks(cluster) if affected else {}
        deletable = tuple((guest, names) for guest, names in affected if guest.vmid not in lost)
        spared = tuple(lost[guest.vmid] for guest, _ in affected if guest.vmid in lost)
        return _Selection(selection, deletable, spared)


@dataclass(frozen=True, slots=True, kw_only=True)
class DeleteSnapshots(_Deletion):
    """Delete the named snapshot from each guest that has it."""

    name = "snapshot.delete"
    reads = _Deletion.reads | {VOLUMES}

    snapshot: str

    def detailed_summary(self, premise: Premise) -> str:
        return f"{self.summary} of {named([deletion.place.label for deletion in premise.going], 'guest')}"

    @property
    def summary(self) -> str:
        return f"delete snapshot {self.snapshot}"

    def names(self, cluster: Cluster, guest: Guest) -> Sequence[str]:  # noqa: ARG002 - the name alone decides
        snapshots = guest.conf.snapshots if guest.conf else ()
        return [snapshot.name for snapshot in snapshots if snapshot.name == self.snapshot]

    def premise(self, cluster: Cluster) -> Premise:
        """Return the guests that have the snapshot. Raise Refused if there are none."""
        premise = self.planned_deletions(cluster)
        if not premise.going and (spared := [guest.vmid for guest in self._selection(cluster).spared]):
            raise Refused(
                f"snapshot {self.snapshot} is kept, because disks of guest {listed(spared)} are missing",
                hint=suggest(self.traits.status_command),
            )
        if not premise.going:
            hint = pvefleet_step("list the snapshots", TaskCall("snapshot.list"))
            raise Refused(f"none of the selected guests has a snapshot named {self.snapshot}", hint=hint)
        return premise


@dataclass(frozen=True, slots=True, kw_only=True)
class PruneSnapshots(_Deletion):
    """Delete the snapshots of a series that no rule keeps.

    Attributes:
        now: the Unix time of the command on the workstation. It is fixed, so that the plan is the same at each poll.
        coming: the name of a snapshot that is taken first and counts toward the rules, or empty.
        only_running: whether that snapshot is taken only of running guests.
    """

    name = "snapshot.prune"

    series: Series
    keep: Keep
    now: int
    coming: str = ""
    only_running: bool = False

    def detailed_summary(self, premise: Premise) -> str:
        total = sum(len(deletion.names) for deletion in premise.going)
        return f"delete {count(total, 'snapshot')} that no retention rule keeps"

    @property
    def summary(self) -> str:
        return "delete the snapshots that no retention rule keeps"

    @property
    def _after_snapshot(self) -> bool:
        return bool(self.coming)

    @property
    def nothing_to_do_reason(self) -> str:
        return "the retention rules keep all snapshots"

    def premise(self, cluster: Cluster) -> Premise:
        """Return the deletions. Raise NothingToDo if there are none, and no rule was applied to some snapshots."""
        premise, selection = self.planned_deletions(cluster), self._selection(cluster).selection
        if premise.going:
            return premise
        guests = (*selection.guests, *selection.templates)
        if others := sum(len(delete_checks.snapshots_outside(self.series, guest)) for guest in guests):
            raise NothingToDo(
                f"no snapshot named {self.series.pattern} is due for deletion. "
                f"{count(others, 'snapshot')} with another name {'was' if others == 1 else 'were'} not considered; "
                "select snapshots by name with --match PATTERN"
            )
        return premise

    def findings(self, cluster: Cluster) -> Iterator[Finding]:
        yield from _Deletion.findings(self, cluster)
        yield from clocks.unread_clock_findings(cluster)
        yield from clocks.future_date_findings(cluster, self._selection(cluster).selection.guests, self.now)

    def names(self, cluster: Cluster, guest: Guest) -> Sequence[str]:
        takes = not self.only_running or guest.state is GuestState.RUNNING
        coming = self.coming if takes else ""
        return delete_checks.snapshots_to_prune(cluster, guest, self.series, self.keep, now=self.now, coming=coming)

    def _further_gate(self, deletion: GuestDeletions, name: str) -> tuple[Check, ...]:
        """Check that the snapshot may still be pruned, because the others may be deleted meanwhile."""
        return (partial(may_still_be_pruned, planned=deletion, series=self.series, name=name),)


def may_still_be_pruned(cluster: Cluster, *, planned: GuestDeletions, series: Series, name: str) -> Verdict:
    """Check the two promises of a prune: the snapshot has no ``keep`` line, and a newer or spared one remains."""
    place = planned.place
    guest = guest_marks.marked_guest(cluster, node=place.node, vmid=place.vmid)
    if guest is None or guest.conf is None:
        return unmet(f"the configuration of guest {place.vmid} could not be read on {place.node}")
    snapshot = next((snapshot for snapshot in guest.conf.snapshots if snapshot.name == name), None)
    if snapshot is None or snapshot.snapstate:
        return MET
    if not series.has(snapshot):
        return failed_permanently(f"snapshot {name} has been marked with a keep line since the plan")
    pruned = frozenset(planned.names)
    if any(
        other.name not in pruned and delete_checks.is_restore_point(guest.type, other) for other in guest.conf.snapshots
    ):
        return MET
    return failed_permanently(f"the snapshots of {place.label} that the plan kept have been deleted since")


def _read_only_pools(cluster: Cluster, guest: Guest) -> list[PoolFault]:
    return [fault for fault in unwritable_pools_of(cluster, guest) if not fault.allows_deletion]


def plan_deletions(
    cluster: Cluster, guest: Guest, names: Sequence[str], accepted: Collection[str], *, after_snapshot: bool = False
) -> GuestDeletions:
    """Plan the deletion of the snapshots *names* in that order. *accepted* holds ``CODE:SUBJECT`` entries."""
    needs_force = delete_checks.snapshots_needing_force(cluster, guest, names)
    blockers = references.deletion_blockers(cluster, guest, names)
    risks = [(name, f"{code}:{guest.vmid}/{name}", reason) for name, (code, reason) in needs_force.items()]
    risks += [
        (name, f"{finding.code}:{finding.subject}", finding.message)
        for name, findings in blockers.findings.items()
        for finding in findings
    ]
    obstacles = deletion_obstacles(cluster, guest, names, after_snapshot=after_snapshot)
    risks += [(name, f"{DELETION_IMPOSSIBLE}:{guest.vmid}", obstacle.why) for name, obstacle in obstacles.items()]
    for fault in _read_only_pools(cluster, guest):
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
        yield deletion_step(
            planned.place,
            name,
            force=name in planned.forced,
            jobs=planned.ready,
            wait=wait,
            max_parallel=max_parallel,
            gate=gate,
            blocked=planned.unchecked,
        )
    for name, reason in planned.held:
        yield deletion_step(planned.place, name, wait=0.0, max_parallel=max_parallel, blocked=reason)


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


def deletion_step(
    place: PlacedGuest,
    name: str,
    *,
    force: bool = False,
    jobs: Sequence[str] = (),
    wait: float,
    max_parallel: int,
    gate: Sequence[Check] = (),
    blocked: str = "",
) -> ActionStep:
    """Return a step that deletes a snapshot. *force* bypasses Proxmox VE's checks.

    *jobs* are the IDs of replication jobs to run if Proxmox VE requires that before the deletion. *gate* adds checks.
    *blocked* is the reason why the plan must keep the snapshot: the step is then refused.
    """
    node, vmid = place.node, place.vmid
    own_gate, unlock_command = _gate_and_unlock(place, force=force)
    return ActionStep(
        id=f"delete/{vmid}/{name}",
        title=f"{'force-delete' if force else 'delete'} snapshot {name} of {place.label}",
        base=NO_BASE,
        # Locks and tasks are checked again on the node, and the task starts only when its turn in the queue comes.
        allow_cached_facts=True,
        gate=(partial(is_blocked, reason=blocked),) if blocked else (*own_gate, *gate),
        gate_timeout=wait,
        act=(unlock_command, queue_deletion(place, name, force=force, jobs=jobs, max_parallel=max_parallel)),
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


@cached_per_facts
def _cached_selection(cluster: Cluster, deletion: _Deletion) -> _Selection:
    return deletion._select(cluster)
