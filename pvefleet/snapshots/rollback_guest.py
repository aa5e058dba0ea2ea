"""``snapshot.rollback``: roll a guest back to a snapshot, in coordination with HA and replication.

Proxmox VE stops the guest before it has verified that it can write the guest's configuration. The script that starts
the rollback therefore first checks for quorum with a real write.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace
from functools import partial
from math import inf
from typing import ClassVar

from parsers.guest_conf import GuestSnapshot
from parsers.storage_cfg import Storage
from pvefleet.cluster import cluster_health
from pvefleet.cluster import detached_tasks as tasks
from pvefleet.cluster.status import GuestState
from pvefleet.cluster.verdict import MET, Verdict, failed_permanently, unmet
from pvefleet.core.errors import UsageError
from pvefleet.core.finding import Finding
from pvefleet.core.formatting import listed
from pvefleet.core.program import PROGRAM
from pvefleet.engine import detached
from pvefleet.engine.procedure import REFUSED, Command, Lane, Procedure, Step
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.guest_configs import GUEST_CONFIGS
from pvefleet.facts.guests import GUESTS
from pvefleet.facts.ha import HA
from pvefleet.facts.replication import REPLICATION as REPLICATION_SECTION
from pvefleet.facts.section import Section
from pvefleet.facts.volumes import VOLUMES
from pvefleet.facts.zfs import ZFS
from pvefleet.findings.snapshots import (
    COPIES_GO_BACK,
    FOREIGN_SNAPSHOTS_IN_WAY,
    GUEST_STOPPED_HARD,
    HA_START_UNKNOWN,
    NEWER_SNAPSHOTS_GO,
    NO_WAY_BACK,
    REPLICATION_DOES_NOT_FOLLOW,
    ROLLBACK_OBSTACLES_UNKNOWN,
    ROLLBACK_ONLY_STOPS_GUEST,
)
from pvefleet.guests import guest_marks, guest_state
from pvefleet.guests.guest_inventory import Guest
from pvefleet.guests.guest_lanes import PROGRAMS, READS, TASK_SECONDS, PlacedGuest
from pvefleet.guests.guest_marks import WORDS
from pvefleet.guests.guest_state import GuestPromise
from pvefleet.guests.guest_storages import is_chain, volumes_of
from pvefleet.guests.selection import only
from pvefleet.guests.snapshot_disks import REPLICATION, datasets, jobs_of, lacking, pools, view
from pvefleet.ha import ha_commands, ha_orders
from pvefleet.ha.ha_commands import GivenUp
from pvefleet.snapshots import volume_orphans
from pvefleet.snapshots.checks import taken_at
from pvefleet.snapshots.delete_snapshots import Going, JobToRun, deletions, going_of, job_to_run, replicate
from pvefleet.snapshots.snapshot_removal import removal_findings, stuck_job

_SIDS = {"qemu": "vm", "lxc": "ct"}
_PROBE_SECONDS = 15.0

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
    """

    place: PlacedGuest
    newer: Going
    wanted: str
    jobs: tuple[JobToRun, ...]
    given_up: tuple[GivenUp, ...] = ()
    promises: tuple[GuestPromise, ...] = ()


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
    depends_on: ClassVar[tuple[str, ...]] = ("guest_processes",)
    reads: ClassVar[frozenset[Section]] = frozenset(
        {GUEST_CONFIGS, GUESTS, HA, REPLICATION_SECTION, ZFS, VOLUMES, *READS}
    )
    premise_type: ClassVar[type[Premise]] = Premise
    status_command: ClassVar[str] = f"{PROGRAM} guest.list"

    guest: str
    snapshot: str
    now: int
    start: bool = False
    wait: float = 600.0
    accepted: tuple[str, ...] = ()

    @property
    def summary(self) -> str:
        return f"roll back guest {self.guest} to snapshot {self.snapshot}"

    @property
    def next_command(self) -> str:
        return f"{PROGRAM} guest.list"

    def confirmation_text(self, premise: Premise | None) -> str:  # noqa: ARG002
        """Require the guest and the snapshot name, because all data written since the snapshot is lost."""
        return f"{self.guest} {self.snapshot}"

    def impact(self, premise: Premise, facts: ClusterFacts) -> tuple[str, ...]:
        """Return the data that is lost and the guest's downtime."""
        guest = only(facts, self.guest)
        snapshot, name = snapshot_called(guest, self.snapshot), premise.place.shown
        lines = [f"{name} loses all data written since {taken_at(snapshot) or f'snapshot {self.snapshot}'}"]
        if guest.state is not GuestState.STOPPED:
            stop = f"{name} is stopped hard" if guest.state is GuestState.RUNNING else f"if running, {name} is stopped"
            if not premise.promises:
                lines.append(f"{stop}; HA decides whether it is started again")
            elif premise.promises[0].running:
                lines.append(f"{stop} and is down until the rollback has finished")
            else:
                lines.append(f"{stop} and stays stopped after the rollback")
        if premise.newer.names:
            lines.append(f"newer snapshots are deleted: {listed(premise.newer.names)}")
        return tuple(lines)

    def findings(self, facts: ClusterFacts) -> Iterator[Finding]:
        guest = only(facts, self.guest)
        snapshot = snapshot_called(guest, self.snapshot)
        yield from rollback_findings(facts, guest, snapshot)
        if _wanted(facts, guest) is None:
            message = f"could not read whether guest {guest.vmid} is an HA resource"
            yield HA_START_UNKNOWN.finding(str(guest.vmid), message)
        yield from removal_findings(facts, [(guest, in_the_way(facts, guest, snapshot).ours)])

    def premise(self, facts: ClusterFacts) -> Premise:
        guest = only(facts, self.guest)
        snapshot = snapshot_called(guest, self.snapshot)
        newer = in_the_way(facts, guest, snapshot)
        # If the HA state is unknown, a finding refuses the rollback.
        wanted = _wanted(facts, guest) or ""
        jobs = [job_to_run(facts, place) for place in jobs_of(facts, guest) if not stuck_job(facts, place)]
        newer_deletions = going_of(facts, guest, newer.ours, self.accepted)
        given_up = ha_commands.given_up(facts, sids=(_sid(guest),))
        place = PlacedGuest(guest.vmid, guest.type, guest.node)
        promise = GuestPromise(guest.vmid, guest.type, self.start or snapshot.vmstate, guest.node)
        return Premise(place, newer_deletions, wanted, tuple(jobs), given_up, _promises(facts, promise, wanted))

    def lanes(self, premise: Premise) -> Iterator[Lane]:
        """Yield one lane: delete newer snapshots, roll back, then replicate. HA ignores the guest meanwhile."""
        place = premise.place
        steps = list(deletions(premise.newer, wait=self.wait, most=1))
        # The same job may run both before and after the rollback, and step IDs must be unique.
        steps = [replace(step, id=f"before/{step.id}") if step.id.startswith("run/") else step for step in steps]
        steps += [self._roll_back(place), *(replicate(job) for job in premise.jobs)]
        first, *others = ha_commands.around(
            steps, sid=_sid(place), state=premise.wanted, through=place.node, given_up=premise.given_up
        )
        # Wait for the guest before HA starts to ignore it, not afterwards.
        free = partial(guest_marks.free, node=place.node, vmid=place.vmid)
        first = replace(first, gate=(*first.gate, free), gate_reads=first.gate_reads | READS, gate_timeout=self.wait)
        yield Lane((first, *others, *guest_state.verification_step(premise.promises)))

    def _roll_back(self, place: PlacedGuest) -> Step:
        node, vmid = place.node, place.vmid
        task = f"rollback-{vmid}-{self.now}"
        argv = (PROGRAMS[place.type], "rollback", str(vmid), self.snapshot, *(("--start", "1") if self.start else ()))
        probe_note = "test that /etc/pve is writable, and stop if it is not"
        probe = ("/bin/sh", "-c", _PROBE, "pvefleet-probe", str(vmid))
        return Step(
            id=f"rollback/{vmid}",
            title=f"roll back {place.shown} to snapshot {self.snapshot}",
            reads=READS,
            gate=(
                partial(guest_marks.free, node=node, vmid=vmid),
                partial(guest_marks.has_snapshot, node=node, vmid=vmid, name=self.snapshot),
                partial(tasks.idle, node=node, task=place.task),
            ),
            gate_timeout=self.wait,
            act=(
                Command(node, probe, _PROBE_SECONDS, note=probe_note, may_refuse=True),
                detached.start(node, task, argv, seconds=TASK_SECONDS),
            ),
            done=(partial(went_back, node=node, vmid=vmid, task=task),),
            settled=(
                partial(guest_marks.unlocked, node=node, vmid=vmid),
                partial(stands_on, node=node, vmid=vmid, name=self.snapshot),
            ),
            timeout=TASK_SECONDS,
        )


def _promises(facts: ClusterFacts, after_rollback: GuestPromise, wanted: str) -> tuple[GuestPromise, ...]:
    """Return the guest's final state. HA enforces its requested state, and may start the guest on another node."""
    if wanted in ("", ha_commands.IGNORED):
        return (after_rollback,)
    by_ha = replace(after_rollback, running=wanted not in ("stopped", ha_commands.DISABLED), node="")
    # An inactive HA may become active at any time, so only a state that it would not change can be promised.
    return (by_ha,) if ha_orders.takes_orders(facts).met or by_ha.running == after_rollback.running else ()


def _sid(guest: Guest | PlacedGuest) -> str:
    """Return the guest's HA resource ID."""
    return f"{_SIDS[guest.type]}:{guest.vmid}"


def _wanted(facts: ClusterFacts, guest: Guest) -> str | None:
    """Return the guest's requested HA state: empty if it is not an HA resource, and None if that is unknown."""
    try:
        return ha_commands.wanted(facts, sid=_sid(guest))
    except ValueError:
        return None


@dataclass(frozen=True, slots=True)
class InTheWay:
    """The newer snapshots that block a rollback.

    Newer snapshots block a rollback on ZFS, and on storages that keep snapshots as a volume chain.

    Attributes:
        ours: the snapshots that are in the guest's configuration, newest first.
        strange: the others, as ``DATASET@NAME``. Replication snapshots are excluded, because Proxmox VE removes them.
    """

    ours: tuple[str, ...]
    strange: tuple[str, ...]


def snapshot_called(guest: Guest, name: str) -> GuestSnapshot:
    """Return the guest's snapshot *name*, as typed by the operator. Raise UsageError if it is not found."""
    found = next((snapshot for snapshot in guest.conf.snapshots if snapshot.name == name), None) if guest.conf else None
    if found is None:
        message = f"guest {guest.vmid} has no snapshot named {name}"
        if guest.conf is None:
            message = f"the configuration of guest {guest.vmid} could not be read"
        raise UsageError(message, hint=f"list the snapshots: {PROGRAM} snapshot.list")
    return found


def in_the_way(facts: ClusterFacts, guest: Guest, snapshot: GuestSnapshot) -> InTheWay:
    """Return the newer snapshots that block a rollback to *snapshot*. *facts* need ZFS and REPLICATION."""
    pool, storages = pools(facts).get(guest.node), view(facts).storages or {}
    snaptimes = {configured.name: configured.snaptime or 0 for configured in guest.conf.snapshots} if guest.conf else {}
    newer = dict.fromkeys(_chained(guest, snapshot, storages), 0)
    foreign = []
    for dataset in datasets(snapshot, storages):
        on_disk = pool.snapshots.get(dataset, ()) if pool else ()
        # If the target snapshot is missing on this dataset, no snapshot counts as newer.
        target_txg = next((disk_snapshot.txg for disk_snapshot in on_disk if disk_snapshot.name == snapshot.name), inf)
        for disk_snapshot in on_disk:
            if disk_snapshot.txg <= target_txg or disk_snapshot.name.startswith(REPLICATION):
                continue
            if disk_snapshot.name in snaptimes:
                newer[disk_snapshot.name] = max(disk_snapshot.txg, newer.get(disk_snapshot.name, 0))
            else:
                foreign.append(f"{dataset}@{disk_snapshot.name}")
    newest_first = sorted(newer, key=lambda name: (snaptimes[name], newer[name]), reverse=True)
    return InTheWay(tuple(newest_first), tuple(foreign))


def _unread(facts: ClusterFacts, guest: Guest, snapshot: GuestSnapshot) -> bool:
    """Check whether the ZFS disks to roll back were not read, in which case blocking snapshots would go unnoticed."""
    storages = view(facts).storages
    return storages is None or (guest.node not in pools(facts) and bool(datasets(snapshot, storages)))


def _chained(guest: Guest, snapshot: GuestSnapshot, storages: Mapping[str, Storage]) -> Iterator[str]:
    """Yield the names of the newer snapshots that depend on *snapshot* in a volume chain."""
    chains = {
        (storage, name)
        for storage, name in volumes_of(snapshot)
        if name.endswith(".qcow2") and storage in storages and is_chain(storages[storage])
    }
    for other in guest.conf.snapshots if guest.conf and chains else ():
        if (other.snaptime or 0) > (snapshot.snaptime or 0) and not chains.isdisjoint(volumes_of(other)):
            yield other.name


def rollback_findings(facts: ClusterFacts, guest: Guest, snapshot: GuestSnapshot) -> Iterator[Finding]:
    """Yield findings for what blocks the rollback and for what it destroys."""
    subject, name = str(guest.vmid), f"{WORDS[guest.type]} {guest.vmid}"
    writable = cluster_health.pmxcfs_writable(facts, node=guest.node)
    if not writable.met:
        message = f"the rollback would stop {name} and then fail: {writable.why}"
        yield ROLLBACK_ONLY_STOPS_GUEST.finding(subject, message)
    if snapshot.snapstate:
        yield NO_WAY_BACK.finding(subject, f"cannot roll back {name}: snapshot {snapshot.name} is incomplete")
        return
    if _unread(facts, guest, snapshot):
        message = f"the snapshots on the disks of {name} could not be read on {guest.node}"
        yield ROLLBACK_OBSTACLES_UNKNOWN.finding(subject, message, node=guest.node)
        return
    missing_on = (*lacking(facts, guest, snapshot), *volume_orphans.lacking(facts, guest, snapshot))
    if missing_on:
        message = (
            f"cannot roll back {name}: snapshot {snapshot.name} is missing on {', '.join(missing_on)} ({guest.node})"
        )
        yield NO_WAY_BACK.finding(subject, message)
    if guest.state is GuestState.RUNNING:
        message = f"{name} is running; the rollback stops it without a shutdown"
        yield GUEST_STOPPED_HARD.finding(subject, message, node=guest.node, program=PROGRAMS[guest.type])
    newer = in_the_way(facts, guest, snapshot)
    if newer.ours:
        message = f"rolling back to {snapshot.name} deletes the newer snapshots of {name}"
        yield NEWER_SNAPSHOTS_GO.finding(subject, message, newer.ours, snapshot=newer.ours[0])
    if newer.strange:
        yield FOREIGN_SNAPSHOTS_IN_WAY.finding(
            subject, f"cannot roll back {name}: its disks have newer snapshots unknown to Proxmox VE", newer.strange
        )
    for place in jobs_of(facts, guest):
        stuck = stuck_job(facts, place)
        if stuck:
            yield REPLICATION_DOES_NOT_FOLLOW.finding(place.job, stuck.message)
        else:
            yield COPIES_GO_BACK.finding(place.job, f"the replica of {name} on {place.target} is rolled back too")


def went_back(facts: ClusterFacts, *, node: str, vmid: int, task: str) -> Verdict:
    """Check that the rollback task succeeded. A failure due to a lock or to lost quorum may be retried."""
    verdict = tasks.not_failed(facts, node=node, task=task)
    if verdict.met or not verdict.final:
        return verdict
    return failed_permanently(
        verdict.why, transient=guest_marks.passes(verdict.why) and guest_marks.unlocked(facts, node=node, vmid=vmid).met
    )


def stands_on(facts: ClusterFacts, *, node: str, vmid: int, name: str) -> Verdict:
    """Check that the snapshot *name* is the parent of the guest's current state."""
    guest = guest_marks.marked(facts, node=node, vmid=vmid)
    if guest is None or guest.conf is None:
        return unmet(f"the configuration of guest {vmid} could not be read on {node}")
    if guest.conf.get("parent") == name:
        return MET
    return unmet(f"{WORDS[guest.type]} {vmid} has not been rolled back: its parent snapshot is not {name}")
