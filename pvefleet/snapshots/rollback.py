"""``snapshot.rollback``: roll a guest back to a snapshot, in coordination with HA and replication.

Proxmox VE stops the guest before it has verified that it can write the guest's configuration. The script that starts
the rollback therefore first checks for quorum with a real write.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from math import inf
from typing import ClassVar

from parsers.guest_conf import GuestSnapshot
from parsers.storage_cfg import Storage
from pvefleet.cluster import cluster_health
from pvefleet.cluster.report import GuestState
from pvefleet.cluster.runs import detached_tasks as tasks
from pvefleet.cluster.verdict import MET, Check, Verdict, failed_permanently, unmet
from pvefleet.core.advice import Fix, NextStep, manual_step, native_step, pvefleet_step, remark, suggest
from pvefleet.core.errors import UsageError
from pvefleet.core.finding import Finding
from pvefleet.core.formatting import listed
from pvefleet.core.program import PROGRAM
from pvefleet.engine import detached
from pvefleet.engine.outcome import Outcome
from pvefleet.engine.procedure import REFUSED, Command, Confirmation, Lane, Procedure, Step, Traits
from pvefleet.engine.targets import Access, Target
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.guests.configs import GUEST_CONFIGS
from pvefleet.facts.guests.held import HELD_GUESTS
from pvefleet.facts.guests.listing import GUESTS
from pvefleet.facts.guests.replication import REPLICATION as REPLICATION_SECTION
from pvefleet.facts.pve.ha import HA
from pvefleet.facts.section import Section
from pvefleet.facts.storage.volumes import VOLUMES
from pvefleet.facts.storage.zfs import ZFS
from pvefleet.facts.storage.zfs_references import ZFS_REFERENCES
from pvefleet.findings.snapshots import (
    HA_RESOURCES_UNKNOWN,
    REPLICA_NOT_ROLLED_BACK,
    REPLICAS_ROLLED_BACK,
    ROLLBACK_BLOCKERS_UNKNOWN,
    ROLLBACK_DELETES_SNAPSHOTS,
    ROLLBACK_IMPOSSIBLE,
    ROLLBACK_STOPS_GUEST,
    ROLLBACK_WOULD_STOP_AND_FAIL,
    UNMANAGED_SNAPSHOTS_BLOCK,
)
from pvefleet.guests.backup.other_site import require_not_held
from pvefleet.guests.inventory import Guest
from pvefleet.guests.locks.removal import unlock_command
from pvefleet.guests.replicas.model import replication_view
from pvefleet.guests.replicas.snapshot_disks import (
    REPLICATION_PREFIX,
    jobs_of,
    pools_by_node,
    zfs_datasets,
)
from pvefleet.guests.selection import select_single_guest
from pvefleet.guests.steps import guest_marks, guest_state
from pvefleet.guests.steps.guest_lanes import PROGRAMS, READS, TASK_SECONDS, PlacedGuest
from pvefleet.guests.steps.guest_marks import TYPE_LABELS
from pvefleet.guests.steps.guest_state import GuestPromise
from pvefleet.guests.steps.pending_imports import blocking_import_findings, with_import_gate
from pvefleet.guests.storages import uses_volume_chain, volumes_of
from pvefleet.ha import crm_commands, release_guests
from pvefleet.ha.release_guests import ResourceInError
from pvefleet.ha.rule_request import sid_of
from pvefleet.snapshots import references, volume_orphans
from pvefleet.snapshots.delete_and_prune import (
    GuestDeletions,
    JobToRun,
    deletion_steps,
    job_to_run,
    plan_deletions,
    replication_step,
)
from pvefleet.snapshots.delete_checks import removal_findings, unread_replica_finding, why_job_cannot_run
from pvefleet.snapshots.external_tools import tools_of_snapshots
from pvefleet.snapshots.listing import taken_at
from pvefleet.snapshots.unread_storages import unread_volume_findings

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
    """

    place: PlacedGuest
    newer: GuestDeletions
    wanted: str
    jobs: tuple[JobToRun, ...]
    given_up: tuple[ResourceInError, ...] = ()
    promises: tuple[GuestPromise, ...] = ()
    points: tuple[tuple[str, int], ...] = field(default=(), compare=False)
    repeats: bool = False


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

    name: ClassVar[str] = "snapshot.rollback"
    traits = Traits(depends_on=("guest_processes",), status_task="guest.list", next_task="guest.list")
    reads: ClassVar[frozenset[Section]] = frozenset(
        {GUEST_CONFIGS, GUESTS, HA, REPLICATION_SECTION, ZFS, ZFS_REFERENCES, VOLUMES, HELD_GUESTS, *READS}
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

    def impact(self, premise: Premise, facts: ClusterFacts) -> tuple[str, ...]:
        """Return the data that is lost and the guest's downtime."""
        guest = select_single_guest(facts, self.guest)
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
        return tuple(lines)

    def findings(self, facts: ClusterFacts) -> Iterator[Finding]:
        guest = select_single_guest(facts, self.guest)
        snapshot = require_snapshot(guest, self.snapshot)
        findings = tuple(rollback_findings(facts, guest, snapshot))
        yield from findings
        yield from blocking_import_findings(facts, ((guest.node, guest.vmid),))
        if _requested_ha_state(facts, guest) is None:
            message = f"could not read whether guest {guest.vmid} is an HA resource"
            yield HA_RESOURCES_UNKNOWN.finding(str(guest.vmid), message)
        # Unread disks refuse the rollback, so the operator is not asked to accept them for the deletions.
        unread = _why_disks_unread(facts, guest, snapshot)
        newer = () if unread else blocking_snapshots(facts, guest, snapshot).configured
        yield from (finding for finding in removal_findings(facts, [(guest, newer)]) if finding not in findings)

    def premise(self, facts: ClusterFacts) -> Premise:
        guest = select_single_guest(facts, self.guest)
        snapshot = require_snapshot(guest, self.snapshot)
        # A rollback may start the guest, and restores the snapshot's onboot setting.
        require_not_held(facts, guest.vmid)
        newer = blocking_snapshots(facts, guest, snapshot)
        # If the HA state is unknown, a finding refuses the rollback.
        wanted = _requested_ha_state(facts, guest) or ""
        jobs = [job_to_run(facts, place) for place in jobs_of(facts, guest) if not why_job_cannot_run(facts, place)]
        newer_deletions = plan_deletions(facts, guest, newer.configured, self.accepted)
        given_up = release_guests.resources_in_error(facts, sids=(sid_of(guest),))
        place = PlacedGuest(guest.vmid, guest.type, guest.node)
        promise = GuestPromise(guest.vmid, guest.type, self.start or snapshot.vmstate, guest.node)
        points = references.rollback_points(facts, guest.node, _datasets(facts, snapshot), self.snapshot)
        promises = _promises(facts, promise, wanted)
        # Snapshots cannot be deleted while the guest has that lock, and the guest must stay locked until the rollback.
        repeats = guest.lock == _LOCK and not newer.configured
        return Premise(place, newer_deletions, wanted, tuple(jobs), given_up, promises, points, repeats)

    def lanes(self, premise: Premise) -> Iterator[Lane]:
        """Yield one lane: delete newer snapshots, roll back, then replicate. HA ignores the guest meanwhile."""
        place = premise.place
        steps = list(deletion_steps(premise.newer, wait=self.wait, max_parallel=1))
        # The same job may run both before and after the rollback, and step IDs must be unique.
        steps = [replace(step, id=f"before/{step.id}") if step.id.startswith("run/") else step for step in steps]
        steps += [
            with_import_gate(_with_reference_gate(self._roll_back(premise), premise), (place.node, place.vmid)),
            *(replication_step(job) for job in premise.jobs),
        ]
        first, *others = release_guests.with_resource_ignored(
            steps, sid=sid_of(place), state=premise.wanted, through=place.node, errored_resources=premise.given_up
        )
        # Wait for the guest before HA starts to ignore it, not afterwards.
        free = self._is_free(premise)
        first = replace(first, gate=(*first.gate, free), gate_reads=first.gate_reads | READS, gate_timeout=self.wait)
        if not first.id.startswith("rollback/"):
            first = _with_reference_gate(first, premise)
        yield Lane((first, *others, *guest_state.verification_step(premise.promises)))

    def advice(self, outcome: Outcome[Premise]) -> Iterator[NextStep]:
        if outcome.is_open:
            yield suggest(outcome.resume_command)

    def rescued_guests(self, premise: Premise) -> tuple[int, ...]:
        return (premise.place.vmid,)

    def _task(self, place: PlacedGuest) -> str:
        return f"rollback-{place.vmid}-{self.now}"

    def _is_free(self, premise: Premise) -> Check:
        place, task = premise.place, self._task(premise.place)
        return partial(is_free_to_roll_back, node=place.node, vmid=place.vmid, task=task, repeats=premise.repeats)

    def _roll_back(self, premise: Premise) -> Step:
        place = premise.place
        node, vmid, task = place.node, place.vmid, self._task(place)
        argv = (PROGRAMS[place.type], "rollback", str(vmid), self.snapshot, *(("--start", "1") if self.start else ()))
        probe_note = "test that /etc/pve is writable, and stop if it is not"
        probe = ("/bin/sh", "-c", _PROBE, "pvefleet-probe", str(vmid))
        return Step(
            id=f"rollback/{vmid}",
            title=f"roll back {place.label} to snapshot {self.snapshot}",
            reads=READS,
            gate=(
                self._is_free(premise),
                partial(guest_marks.has_snapshot, node=node, vmid=vmid, name=self.snapshot),
                partial(tasks.is_not_running, node=node, task=place.task),
            ),
            gate_timeout=self.wait,
            act=(
                Command(node, probe, _PROBE_SECONDS, note=probe_note, may_refuse=True),
                unlock_command(place, (_LOCK,), only_if="if an interrupted rollback has left its lock"),
                detached.start(node, task, argv, seconds=TASK_SECONDS),
            ),
            targets=(
                Target(vmid, Access.DISCARDS, task="rollback"),
                Target(vmid, snapshot=self.snapshot),
                Target(vmid, Access.CREATES),
            ),
            trust_journal=True,
            done=(partial(rollback_succeeded, node=node, vmid=vmid, task=task),),
            settled=(
                partial(guest_marks.is_unlocked, node=node, vmid=vmid),
                partial(current_parent_is, node=node, vmid=vmid, name=self.snapshot),
            ),
            timeout=TASK_SECONDS,
            repair=(
                remark(
                    f"Do not start {place.label} until a rollback has succeeded, because its disks may be inconsistent"
                ),
                suggest(f"{PROGRAM} snapshot.rollback {vmid} {self.snapshot}{' --start' if self.start else ''}"),
            ),
        )


def _with_reference_gate(step: Step, premise: Premise) -> Step:
    """Make *step* wait for a running ``zfs send``, and refuse bookmarks, holds and clones made since the plan."""
    if not premise.points:
        return step
    check = partial(references.has_no_newer_references, node=premise.place.node, points=premise.points)
    return replace(step, gate=(*step.gate, check), gate_reads=step.gate_reads | {ZFS_REFERENCES})


def _promises(facts: ClusterFacts, after_rollback: GuestPromise, requested_state: str) -> tuple[GuestPromise, ...]:
    """Return the guest's final state. HA enforces its requested state, and may start the guest on another node."""
    if requested_state in ("", release_guests.IGNORED):
        return (after_rollback,)
    by_ha = replace(after_rollback, running=requested_state not in ("stopped", release_guests.DISABLED), node="")
    # An inactive HA may become active at any time, so only a state that it would not change can be promised.
    return (by_ha,) if crm_commands.crm_accepts_commands(facts).met or by_ha.running == after_rollback.running else ()


def _requested_ha_state(facts: ClusterFacts, guest: Guest) -> str | None:
    """Return the guest's requested HA state: empty if it is not an HA resource, and None if that is unknown."""
    try:
        return release_guests.requested_state(facts, sid=sid_of(guest))
    except ValueError:
        return None


@dataclass(frozen=True, slots=True)
class BlockingSnapshots:
    """The newer snapshots that block a rollback.

    Newer snapshots block a rollback on ZFS, and on storages that keep snapshots as a volume chain.

    Attributes:
        configured: the snapshots that are in the guest's configuration, newest first.
        foreign: the others, as ``DATASET@NAME``. Replication snapshots are excluded if the guest has a replication
            job, because Proxmox VE then removes them.
    """

    configured: tuple[str, ...]
    foreign: tuple[str, ...]


def require_snapshot(guest: Guest, name: str) -> GuestSnapshot:
    """Return the guest's snapshot *name*, as typed by the operator. Raise UsageError if it is not found."""
    found = next((snapshot for snapshot in guest.conf.snapshots if snapshot.name == name), None) if guest.conf else None
    if found is None:
        message = f"guest {guest.vmid} has no snapshot named {name}"
        if guest.conf is None:
            message = f"the configuration of guest {guest.vmid} could not be read"
        raise UsageError(message, hint=pvefleet_step("list the snapshots", f"{PROGRAM} snapshot.list"))
    return found


def blocking_snapshots(facts: ClusterFacts, guest: Guest, snapshot: GuestSnapshot) -> BlockingSnapshots:
    """Return the newer snapshots that block a rollback to *snapshot*. *facts* need ZFS and REPLICATION."""
    pool, storages = pools_by_node(facts).get(guest.node), replication_view(facts).storages or {}
    snaptimes = {configured.name: configured.snaptime or 0 for configured in guest.conf.snapshots} if guest.conf else {}
    newer = dict.fromkeys(_newer_in_chain(guest, snapshot, storages), 0)
    foreign = []
    replication = replication_view(facts)
    may_have_job = replication.file is None or any(job.guest == guest.vmid for job in replication.jobs)
    for dataset in zfs_datasets(snapshot, storages):
        on_disk = pool.snapshots.get(dataset, ()) if pool else ()
        # If the target snapshot is missing on this dataset, no snapshot counts as newer.
        target_txg = next((disk_snapshot.txg for disk_snapshot in on_disk if disk_snapshot.name == snapshot.name), inf)
        for disk_snapshot in on_disk:
            if disk_snapshot.txg <= target_txg or (may_have_job and disk_snapshot.name.startswith(REPLICATION_PREFIX)):
                continue
            if disk_snapshot.name in snaptimes:
                newer[disk_snapshot.name] = max(disk_snapshot.txg, newer.get(disk_snapshot.name, 0))
            else:
                foreign.append(f"{dataset}@{disk_snapshot.name}")
    newest_first = sorted(newer, key=lambda name: (snaptimes[name], newer[name]), reverse=True)
    return BlockingSnapshots(tuple(newest_first), tuple(foreign))


def _datasets(facts: ClusterFacts, snapshot: GuestSnapshot) -> tuple[str, ...]:
    return zfs_datasets(snapshot, replication_view(facts).storages or {})


def _why_disks_unread(facts: ClusterFacts, guest: Guest, snapshot: GuestSnapshot) -> str:
    """Return why blockers on the ZFS disks to roll back would go unnoticed, or an empty string."""
    if replication_view(facts).storages is None:
        return "storage.cfg could not be read"
    return references.why_unread(facts, guest.node, _datasets(facts, snapshot))


def _newer_in_chain(guest: Guest, snapshot: GuestSnapshot, storages: Mapping[str, Storage]) -> Iterator[str]:
    """Yield the names of the newer snapshots that depend on *snapshot* in a volume chain."""
    chains = {
        (storage, name)
        for storage, name in volumes_of(snapshot)
        if name.endswith(".qcow2") and storage in storages and uses_volume_chain(storages[storage])
    }
    for other in guest.conf.snapshots if guest.conf and chains else ():
        if (other.snaptime or 0) > (snapshot.snaptime or 0) and not chains.isdisjoint(volumes_of(other)):
            yield other.name


def rollback_findings(facts: ClusterFacts, guest: Guest, snapshot: GuestSnapshot) -> Iterator[Finding]:
    """Yield findings for what blocks the rollback and for what it destroys."""
    subject, name = str(guest.vmid), f"{TYPE_LABELS[guest.type]} {guest.vmid}"
    writable = cluster_health.is_pmxcfs_writable(facts, node=guest.node)
    if not writable.met:
        message = f"the rollback would stop {name} and then fail: {writable.why}"
        yield ROLLBACK_WOULD_STOP_AND_FAIL.finding(subject, message)
    if snapshot.snapstate:
        yield ROLLBACK_IMPOSSIBLE.finding(subject, f"cannot roll back {name}: snapshot {snapshot.name} is incomplete")
        return
    if reason := _why_disks_unread(facts, guest, snapshot):
        message = f"the snapshots on the disks of {name} could not be read on {guest.node}"
        yield ROLLBACK_BLOCKERS_UNKNOWN.finding(subject, message, [reason], node=guest.node)
        return
    yield from unread_volume_findings(facts, guest, snapshot)
    datasets = _datasets(facts, snapshot)
    with_snapshot = dict(references.rollback_points(facts, guest.node, datasets, snapshot.name))
    missing_on = (
        *(dataset for dataset in datasets if dataset not in with_snapshot),
        *volume_orphans.volumes_missing_snapshot(facts, guest, snapshot),
    )
    if missing_on:
        message = (
            f"cannot roll back {name}: snapshot {snapshot.name} is missing on {', '.join(missing_on)} ({guest.node})"
        )
        yield ROLLBACK_IMPOSSIBLE.finding(subject, message)
    if guest.state is GuestState.RUNNING:
        message = f"{name} is running; the rollback stops it without a shutdown"
        yield ROLLBACK_STOPS_GUEST.finding(subject, message, node=guest.node, program=PROGRAMS[guest.type])
    newer = blocking_snapshots(facts, guest, snapshot)
    if newer.configured:
        message = f"rolling back to {snapshot.name} deletes the newer snapshots of {name}"
        yield ROLLBACK_DELETES_SNAPSHOTS.finding(subject, message, newer.configured, snapshot=newer.configured[0])
    if newer.foreign:
        yield _unmanaged_finding(guest, newer.foreign)
    yield from references.rollback_blocker_findings(
        facts, guest, datasets, snapshot.name, deleted_first=newer.configured
    )
    yield from map(unread_replica_finding, references.unread_replicas(facts, guest, datasets))
    for place in jobs_of(facts, guest):
        stuck = why_job_cannot_run(facts, place)
        if stuck:
            yield REPLICA_NOT_ROLLED_BACK.finding(place.job, stuck.message)
        else:
            yield REPLICAS_ROLLED_BACK.finding(place.job, f"the replica of {name} on {place.target} is rolled back too")


def _unmanaged_finding(guest: Guest, snapshots: Sequence[str]) -> Finding:
    """Return the finding for newer *snapshots*, given as ``DATASET@NAME``, that are not in the configuration."""
    name = f"{TYPE_LABELS[guest.type]} {guest.vmid}"
    message = f"cannot roll back {name}: its disks have newer snapshots unknown to Proxmox VE"
    fix: Fix = ()
    if tools := tools_of_snapshots(snapshot.partition("@")[2] for snapshot in snapshots):
        message += f", including those of {listed(tools)}"
        fix = (
            remark("These snapshots may be the only restore points, or the base of the next transfer to a standby"),
            manual_step("restore the guest from a backup instead", condition="To keep them"),
            manual_step("pause the tool and delete the listed snapshots manually", condition="Otherwise"),
            native_step(
                "Review them on {node}", "zfs list -t snapshot -o name,creation,used {datasets}", node="{node}"
            ),
        )
    datasets = sorted({snapshot.partition("@")[0] for snapshot in snapshots})
    return UNMANAGED_SNAPSHOTS_BLOCK.finding(
        str(guest.vmid), message, snapshots, fix=fix, node=guest.node, datasets=datasets
    )


def is_free_to_roll_back(facts: ClusterFacts, *, node: str, vmid: int, task: str, repeats: bool) -> Verdict:
    """Check that the guest can be changed.

    A stale rollback lock does not block if the plan has shown it (*repeats*), or if this run's *task* has failed.
    """
    attempt = tasks.task_on(facts, node=node, task=task)
    removable = (_LOCK,) if repeats or (attempt is not None and attempt.failure) else ()
    return guest_marks.is_free_to_change(facts, node=node, vmid=vmid, removable_locks=removable)


def rollback_succeeded(facts: ClusterFacts, *, node: str, vmid: int, task: str) -> Verdict:
    """Check that the rollback task succeeded. A failure due to a lock, a busy disk or lost quorum may be retried."""
    verdict = tasks.not_failed(facts, node=node, task=task)
    if verdict.met or not verdict.final:
        return verdict
    why = verdict.why
    if busy := _BUSY_DATASET.search(why):
        why += f"; find what uses the dataset on {node}: {_users_command(busy[1])}"
    guest = guest_marks.marked_guest(facts, node=node, vmid=vmid)
    can_retry = guest is not None and guest.conf is not None and guest.conf.get("lock") in (None, _LOCK)
    return failed_permanently(why, transient=can_retry and guest_marks.is_transient_failure(verdict.why))


def _users_command(dataset: str) -> str:
    """Return the shell command that lists the processes, and for a zvol also the devices, that use *dataset*."""
    if dataset.rpartition("/")[2].startswith("subvol-"):
        return f"zfs list -H -o mountpoint {dataset} | xargs fuser -vm"
    return f"lsblk /dev/zvol/{dataset}; fuser -v /dev/zvol/{dataset}"


def current_parent_is(facts: ClusterFacts, *, node: str, vmid: int, name: str) -> Verdict:
    """Check that the snapshot *name* is the parent of the guest's current state."""
    guest = guest_marks.marked_guest(facts, node=node, vmid=vmid)
    if guest is None or guest.conf is None:
        return unmet(f"the configuration of guest {vmid} could not be read on {node}")
    if guest.conf.get("parent") == name:
        return MET
    return unmet(f"{TYPE_LABELS[guest.type]} {vmid} has not been rolled back: its parent snapshot is not {name}")
