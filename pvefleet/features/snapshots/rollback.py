"""``snapshot.rollback``: roll a guest back to a snapshot, in coordination with HA and replication.

Proxmox VE stops the guest before it has verified that it can write the guest's configuration. The script that starts
the rollback therefore first checks for quorum with a real write.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field, replace
from functools import partial

from pvefleet.core.advice import NextStep, remark, suggest
from pvefleet.core.finding import Finding
from pvefleet.core.findings.snapshots import HA_RESOURCES_UNKNOWN
from pvefleet.core.formatting import listed
from pvefleet.core.task_call import TaskCall
from pvefleet.engine import detached
from pvefleet.engine.commands import REFUSED, UNLIMITED, Command
from pvefleet.engine.lanes import Lane
from pvefleet.engine.outcome import Outcome
from pvefleet.engine.procedure import Confirmation, Procedure, Traits
from pvefleet.engine.steps import ActionStep, OnResume
from pvefleet.engine.targets import Access, Target
from pvefleet.engine.transfer_watch import Transfers
from pvefleet.facts.base import NO_BASE
from pvefleet.facts.guests.transfers import TransferKind
from pvefleet.features.guests.backup.other_site import require_not_held
from pvefleet.features.guests.ceph_pools import full_pool_findings
from pvefleet.features.guests.locks.removal import unlock_command
from pvefleet.features.guests.placement.fit import Need, Obstacle
from pvefleet.features.guests.provider_findings import guest_stop_findings, guest_stop_impact
from pvefleet.features.guests.replicas.snapshot_disks import jobs_of
from pvefleet.features.guests.selection import select_single_guest
from pvefleet.features.guests.steps import guest_marks, guest_state
from pvefleet.features.guests.steps.diagnosis import guest_diagnosis
from pvefleet.features.guests.steps.guest_lanes import TASK_SECONDS, PlacedGuest
from pvefleet.features.guests.steps.pending_imports import blocking_import_findings, with_import_gate
from pvefleet.features.guests.steps.provider_gate import with_provider_gate
from pvefleet.features.guests.steps.start_stop import hard_stop_step
from pvefleet.features.guests.steps.state_deviations import GuestPromise
from pvefleet.features.guests.storages import volumes_of
from pvefleet.features.guests.thin_pools import unwritable_pool_findings
from pvefleet.features.ha import crm_commands, release_guests
from pvefleet.features.ha.release_guests import ResourceInError
from pvefleet.features.snapshots import references
from pvefleet.features.snapshots.delete_checks import removal_findings, why_job_cannot_run
from pvefleet.features.snapshots.delete_steps import (
    GuestDeletions,
    JobToRun,
    deletion_steps,
    job_to_run,
    plan_deletions,
    replication_step,
)
from pvefleet.features.snapshots.listing import taken_at
from pvefleet.features.snapshots.prerequisites import deletion_obstacles, rollback_obstacles
from pvefleet.features.snapshots.rollback_checks import (
    blocking_snapshots,
    require_snapshot,
    rollback_findings,
    snapshot_datasets,
    why_disks_unread,
)
from pvefleet.model import cluster_health
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests.guest import PROGRAMS, TYPE_LABELS, Guest, GuestState
from pvefleet.model.runs import detached_tasks as tasks
from pvefleet.model.verdict import MET, Check, Verdict, blocked, failed_permanently, unmet

_PROBE_SECONDS = 15.0
_LOCK = "rollback"
_BUSY_DATASET = re.compile(r"'([\w.:/-]+)(?:@[^']*)?': dataset is busy")

# The probe is a separate process that survives if this script is killed, because nothing else would remove the file.
_PROBE = f"""\
timeout 10 sh -c 'touch "$1" && rm "$1"' probe "/etc/pve/local/pvefleet-$1" && exit 0
echo "/etc/pve is not writable: the rollback would stop the guest and then fail"
exit {REFUSED}
"""


@dataclass(frozen=True, slots=True)
class Premise:
    """The guest, and what must happen before and after its rollback.

    Attributes:
        newer: the newer snapshots that are deleted first, newest first, and what their deletion requires.
        wanted: the requested HA state; empty if the guest is not an HA resource.
        jobs: the replication jobs to run afterwards.
        given_up: the guest's HA resource, if it is in the error state.
        promises: the guest's state at the end; empty if it cannot be predicted, and in an older release's journal.
        points: each ZFS disk with the transaction group of the snapshot; empty in an older release's journal.
        repeats: the guest has the lock of an interrupted rollback, which this rollback removes.
        stops_first: the newer snapshots can be deleted only while the VM is stopped.
        stays_stopped: the guest is running, and the rollback leaves it stopped.
    """

    place: PlacedGuest
    newer: GuestDeletions
    wanted: str
    jobs: tuple[JobToRun, ...]
    given_up: tuple[ResourceInError, ...] = ()
    promises: tuple[GuestPromise, ...] = ()
    points: tuple[tuple[str, int], ...] = field(default=(), compare=False)
    repeats: bool = False
    stops_first: bool = False
    stays_stopped: bool = field(default=False, compare=False)


@dataclass(frozen=True, slots=True)
class RollbackGuest(Procedure[Premise]):
    """Roll a guest back to a snapshot.

    Attributes:
        guest: a selector that matches exactly one guest.
        now: the time of the command in seconds since the epoch, which distinguishes this rollback from others.
        start: start the guest afterwards.
        wait: seconds to wait for the guest if it is locked or being replicated.
        accepted: the accepted risks, as ``CODE:SUBJECT``.
    """

    name = "snapshot.rollback"
    traits = Traits(
        depends_on=("guest_processes",), status_task="guest.list", next_task="guest.list", step_guard=with_provider_gate
    )

    guest: str
    snapshot: str
    now: int
    start: bool = False
    wait: float = 600.0
    accepted: tuple[str, ...] = ()

    @property
    def summary(self) -> str:
        return f"roll back guest {self.guest} to snapshot {self.snapshot}"

    def confirmation(self, premise: Premise | None) -> Confirmation:  # noqa: ARG002
        """Require the guest and the snapshot name, because all data written since the snapshot is lost."""
        return Confirmation(f"{self.guest} {self.snapshot}")

    def impact(self, premise: Premise, cluster: Cluster) -> tuple[str, ...]:
        guest = select_single_guest(cluster, self.guest)
        snapshot, name = require_snapshot(guest, self.snapshot), premise.place.label
        lines = [f"{name} loses all data written since {taken_at(snapshot) or f'snapshot {self.snapshot}'}"]
        if guest.state is not GuestState.STOPPED:
            stop = f"{name} is stopped hard" if guest.state is GuestState.RUNNING else f"if running, {name} is stopped"
            if not premise.promises:
                lines.append(f"{stop}; HA decides whether it is started again")
            elif premise.promises[0].running:
                lines.append(f"{stop} and is down until the rollback has finished")
            else:
                lines.append(f"{stop} and stays stopped after the rollback")
        if premise.repeats:
            lines.append("the lock of an interrupted rollback is removed")
        if premise.newer.names:
            lines.append(f"newer snapshots are deleted: {listed(premise.newer.names)}")
        return (*lines, *guest_stop_impact(cluster, _interrupted(guest)))

    def findings(self, cluster: Cluster) -> Iterator[Finding]:
        guest = select_single_guest(cluster, self.guest)
        snapshot = require_snapshot(guest, self.snapshot)
        # A rollback removes each thin volume before it creates the new one.
        storages = [storage for storage, _ in volumes_of(snapshot)]
        yield from unwritable_pool_findings(cluster, [(guest.vmid, guest.node, storages)])
        yield from full_pool_findings(cluster, [(guest.vmid, guest.node, storages)])
        findings = tuple(rollback_findings(cluster, guest, snapshot))
        yield from findings
        yield from guest_stop_findings(cluster, _interrupted(guest))
        yield from blocking_import_findings(cluster, ((guest.node, guest.vmid),))
        if not cluster.ha.resources.is_read:
            message = f"could not read whether guest {guest.vmid} is an HA resource"
            yield HA_RESOURCES_UNKNOWN.finding(str(guest.vmid), message)
        # Unread disks refuse the rollback, so the operator is not asked to accept them for the deletions.
        unread = why_disks_unread(cluster, guest, snapshot)
        newer = () if unread else blocking_snapshots(cluster, guest, snapshot).configured
        deletions = [(_during_deletions(cluster, guest, newer), newer)]
        yield from (finding for finding in removal_findings(cluster, deletions) if finding not in findings)

    def premise(self, cluster: Cluster) -> Premise:
        guest = select_single_guest(cluster, self.guest)
        snapshot = require_snapshot(guest, self.snapshot)
        # A rollback may start the guest, and restores the snapshot's onboot setting.
        require_not_held(cluster, guest.vmid)
        newer = blocking_snapshots(cluster, guest, snapshot)
        # If the HA state is unknown, a finding refuses the rollback.
        wanted = release_guests.requested_state(cluster, sid=guest.sid) if cluster.ha.resources.is_read else ""
        jobs = [
            job_to_run(cluster, place) for place in jobs_of(cluster, guest) if not why_job_cannot_run(cluster, place)
        ]
        deleting = _during_deletions(cluster, guest, newer.configured)
        newer_deletions = plan_deletions(cluster, deleting, newer.configured, self.accepted)
        given_up = release_guests.resources_in_error(cluster, sids=(guest.sid,))
        place = PlacedGuest(guest.vmid, guest.type, guest.node)
        promise = GuestPromise(guest.vmid, guest.type, self.start or snapshot.vmstate, guest.node)
        points = references.rollback_points(cluster, guest.node, snapshot_datasets(cluster, snapshot), self.snapshot)
        promises = _promises(cluster, promise, wanted)
        # Snapshots cannot be deleted while the guest has that lock, and the guest must stay locked until the rollback.
        repeats = guest.known_lock == _LOCK and not newer.configured
        stops_first = deleting.state is not guest.state
        stays_stopped = guest.state is GuestState.RUNNING and any(not promised.running for promised in promises)
        return Premise(
            place, newer_deletions, wanted, tuple(jobs), given_up, promises, points, repeats, stops_first, stays_stopped
        )

    def lanes(self, premise: Premise) -> Iterator[Lane]:
        """Yield one lane: delete newer snapshots, roll back, then replicate. HA ignores the guest meanwhile."""
        place = premise.place
        # The same job may run both before and after the rollback, and step IDs must be unique.
        steps = list(deletion_steps(premise.newer, wait=self.wait, max_parallel=1, job_prefix="before/"))
        if premise.stops_first:
            writable = partial(cluster_health.is_pmxcfs_writable, node=place.node)
            steps.insert(len(premise.newer.jobs), hard_stop_step(place, gate=(writable,)))
        roll_back = with_import_gate(_with_reference_gate(self._roll_back(premise), premise), (place.node, place.vmid))
        steps += [roll_back, *map(replication_step, premise.jobs)]
        first, *others = release_guests.with_resource_ignored(
            steps, sid=place.sid, state=premise.wanted, through=place.node, errored_resources=premise.given_up
        )
        # Wait for the guest before HA starts to ignore it, not afterwards.
        is_rollback = first is roll_back
        first = first.with_gate(self._is_free(premise), timeout=self.wait)
        if not is_rollback:
            first = _with_reference_gate(first, premise)
        yield Lane((first, *others, *guest_state.verification_step(premise.promises)))

    def advice(self, outcome: Outcome[Premise]) -> Iterator[NextStep]:
        if outcome.is_open:
            yield suggest(outcome.resume_command)
        elif outcome.done and outcome.premise.stays_stopped:
            yield suggest(TaskCall("guest.start", outcome.premise.place.vmid))

    def rescued_guests(self, premise: Premise) -> tuple[int, ...]:
        return (premise.place.vmid,)

    def _obstacles(self, cluster: Cluster, guest: Guest) -> Iterator[Obstacle]:
        if snapshot := guest.known_snapshot(self.snapshot):
            yield from rollback_obstacles(cluster, guest, snapshot)

    def _task(self, place: PlacedGuest) -> str:
        return f"rollback-{place.vmid}-{self.now}"

    def _is_free(self, premise: Premise) -> Check:
        place, task = premise.place, self._task(premise.place)
        return partial(is_free_to_roll_back, node=place.node, vmid=place.vmid, task=task, repeats=premise.repeats)

    def _roll_back(self, premise: Premise) -> ActionStep:
        place = premise.place
        node, vmid, task = place.node, place.vmid, self._task(place)
        argv = (PROGRAMS[place.type], "rollback", str(vmid), self.snapshot, *(("--start", "1") if self.start else ()))
        probe_note = "test that /etc/pve is writable, and stop if it is not"
        probe = ("/bin/sh", "-c", _PROBE, "pvefleet-probe", str(vmid))
        return ActionStep(
            id=f"rollback/{vmid}",
            title=f"roll back {place.label} to snapshot {self.snapshot}",
            base=NO_BASE,
            gate=(
                self._is_free(premise),
                partial(guest_marks.has_snapshot, node=node, vmid=vmid, name=self.snapshot, existed=True),
                partial(tasks.is_not_running, node=node, task=place.task),
            ),
            gate_timeout=self.wait,
            act=(
                Command(node, probe, _PROBE_SECONDS, note=probe_note, may_refuse=True),
                unlock_command(place, (_LOCK,), only_if="if an interrupted rollback has left its lock"),
                detached.start(node, task, argv, seconds=UNLIMITED),
            ),
            targets=(
                Target(vmid, Access.DISCARDS, task="rollback"),
                Target(vmid, snapshot=self.snapshot),
                Target(vmid, Access.CREATES),
            ),
            diagnosis=guest_diagnosis((vmid,), self._obstacles),
            on_resume=OnResume.TRUST_JOURNAL,
            done=(partial(rollback_succeeded, node=node, vmid=vmid, task=task),),
            settled=(
                partial(guest_marks.is_unlocked, node=node, vmid=vmid),
                partial(current_parent_is, node=node, vmid=vmid, name=self.snapshot, task=task),
            ),
            timeout=TASK_SECONDS,
            transfers=Transfers(TransferKind.ROLLBACK, node, (vmid,)),
            repair=(
                remark(
                    f"Do not start {place.label} until a rollback has succeeded, because its disks may be inconsistent"
                ),
                suggest(TaskCall("snapshot.rollback", vmid, self.snapshot, *(["--start"] if self.start else []))),
            ),
        )


def _interrupted(guest: Guest) -> tuple[int, ...]:
    """Return the VMID of the guest if the rollback may have to stop it."""
    return () if guest.state is GuestState.STOPPED else (guest.vmid,)


def _during_deletions(cluster: Cluster, guest: Guest, names: Sequence[str]) -> Guest:
    """Return the guest as stopped if the deletion of *names* requires that. The rollback would stop it anyway."""
    must_stop = any(obstacle.need is Need.SHUTDOWN for obstacle in deletion_obstacles(cluster, guest, names).values())
    return replace(guest, state=GuestState.STOPPED) if must_stop else guest


def _with_reference_gate(step: ActionStep, premise: Premise) -> ActionStep:
    """Make *step* wait for a running ``zfs send``, and refuse bookmarks, holds and clones made since the plan."""
    if not premise.points:
        return step
    check = partial(references.has_no_newer_references, node=premise.place.node, points=premise.points)
    return step.with_gate(check)


def _promises(cluster: Cluster, after_rollback: GuestPromise, requested_state: str) -> tuple[GuestPromise, ...]:
    """Return the guest's final state. HA enforces its requested state, and may start the guest on another node."""
    if requested_state in ("", release_guests.IGNORED):
        return (after_rollback,)
    by_ha = replace(after_rollback, running=requested_state not in ("stopped", release_guests.DISABLED), node="")
    # An inactive HA may become active at any time, so only a state that it would not change can be promised.
    return (by_ha,) if crm_commands.crm_accepts_commands(cluster).met or by_ha.running == after_rollback.running else ()


def is_free_to_roll_back(cluster: Cluster, *, node: str, vmid: int, task: str, repeats: bool) -> Verdict:
    """Check that the guest can be changed.

    A stale rollback lock does not block if the plan has shown it (*repeats*), or if this run's *task* has failed.
    """
    attempt = tasks.task_on(cluster, node=node, task=task)
    removable = (_LOCK,) if repeats or (attempt is not None and attempt.failure) else ()
    return guest_marks.is_free_to_change(cluster, node=node, vmid=vmid, removable_locks=removable)


def rollback_succeeded(cluster: Cluster, *, node: str, vmid: int, task: str) -> Verdict:
    """Check that the rollback task succeeded. A failure due to a lock, a busy disk or lost quorum may be retried."""
    verdict = tasks.not_failed(cluster, node=node, task=task)
    if verdict.met or not verdict.final:
        return verdict
    why = verdict.why
    if busy := _BUSY_DATASET.search(why):
        why += f"; find what uses the dataset on {node}: {_users_command(busy[1])}"
    guest = guest_marks.marked_guest(cluster, node=node, vmid=vmid)
    can_retry = guest is not None and guest.conf is not None and guest.conf.get("lock") in (None, _LOCK)
    return failed_permanently(why, transient=can_retry and guest_marks.is_transient_failure(verdict.why))


def _users_command(dataset: str) -> str:
    """Return the shell command that lists the processes, and for a zvol also the devices, that use *dataset*."""
    if dataset.rpartition("/")[2].startswith("subvol-"):
        return f"zfs list -H -o mountpoint {dataset} | xargs fuser -vm"
    return f"lsblk /dev/zvol/{dataset}; fuser -v /dev/zvol/{dataset}"


def current_parent_is(cluster: Cluster, *, node: str, vmid: int, name: str, task: str) -> Verdict:
    """Check that the snapshot *name* is the parent of the guest's current state, as the rollback *task* leaves it."""
    guest = guest_marks.marked_guest(cluster, node=node, vmid=vmid)
    if guest is None or guest.conf is None:
        return guest_marks.why_unread(cluster, node=node, vmid=vmid)
    if guest.conf.get("parent") == name:
        return MET
    label = f"{TYPE_LABELS[guest.type]} {vmid}"
    if tasks.not_failed(cluster, node=node, task=task).met:
        return blocked(f"the rollback task has ended, but the parent snapshot of {label} is not {name}")
    return unmet(f"{label} has not been rolled back: its parent snapshot is not {name}")
