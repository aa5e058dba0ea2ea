"""``snapshot.rollback``: a guest goes back to a snapshot, and HA and replication go along.

Proxmox VE stops the guest before it has proved that it can write the guest's configuration. So quorum and a real write
come first, by the very script that begins the rollback.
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
from pvefleet.facts.section import Section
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
from pvefleet.guests.snapshot_disks import REPLICATION, datasets, jobs_of, lacking, pools, view
from pvefleet.ha import ha_commands, ha_orders
from pvefleet.ha.ha_commands import GivenUp
from pvefleet.snapshots import snapshot_guests, volume_orphans
from pvefleet.snapshots.checks import taken_at
from pvefleet.snapshots.delete_snapshots import Going, JobToRun, deletions, going_of, job_to_run, replicate
from pvefleet.snapshots.snapshot_removal import removal_findings, stuck_job

_SIDS = {"qemu": "vm", "lxc": "ct"}
_PROBE_SECONDS = 15.0

# By a process of its own, which lives on if this one is killed: nobody else would ever remove the file.
_PROBE = f"""\
timeout 10 sh -c 'touch "$1" && rm "$1"' probe "/etc/pve/local/pvefleet-$1" && exit 0
echo "/etc/pve is not writable: the rollback would stop the guest and then fail"
exit {REFUSED}
"""


@dataclass(frozen=True, slots=True)
class Premise:
    """What the plan rests on.

    Attributes:
        newer: snapshots that are deleted first, the newest first, and what that takes.
        wanted: what HA wants of it; empty where it is not under HA.
        jobs: replication jobs that follow afterwards.
        given_up: the guest, where HA has it in error.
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
    """Take a guest back to a snapshot.

    Attributes:
        guest: the selector; it means one.
        now: when the command was given, in seconds since the epoch: it tells this rollback from any other.
        start: is the guest started afterwards?
        wait: seconds for which the guest is waited for where it is locked or being replicated.
        accepted: the risks that were taken, as ``CODE:SUBJECT``.
    """

    name: ClassVar[str] = "snapshot.rollback"
    depends_on: ClassVar[tuple[str, ...]] = ("guest_processes",)
    reads: ClassVar[frozenset[Section]] = frozenset(
        {Section.GUEST_CONFIGS, Section.GUESTS, Section.HA, Section.REPLICATION, Section.ZFS, Section.VOLUMES, *READS}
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
        """What it does."""
        return f"roll back guest {self.guest} to snapshot {self.snapshot}"

    @property
    def next_command(self) -> str:
        """What comes next."""
        return f"{PROGRAM} guest.list"

    def confirmation_text(self, premise: Premise | None) -> str:  # noqa: ARG002
        """Everything that the guest has written since is lost: both names have to be typed."""
        return f"{self.guest} {self.snapshot}"

    def impact(self, premise: Premise, facts: ClusterFacts) -> tuple[str, ...]:
        """Return the data that is lost and the guest's downtime."""
        guest = snapshot_guests.only(facts, self.guest)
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
        """Yield what is in the way, and what is lost."""
        guest = snapshot_guests.only(facts, self.guest)
        snapshot = snapshot_called(guest, self.snapshot)
        yield from rollback_findings(facts, guest, snapshot)
        if _wanted(facts, guest) is None:
            message = f"could not read whether guest {guest.vmid} is an HA resource"
            yield HA_START_UNKNOWN.finding(str(guest.vmid), message)
        yield from removal_findings(facts, [(guest, in_the_way(facts, guest, snapshot).ours)])

    def premise(self, facts: ClusterFacts) -> Premise:
        """Return the guest, what goes before, and who follows."""
        guest = snapshot_guests.only(facts, self.guest)
        snapshot = snapshot_called(guest, self.snapshot)
        newer = in_the_way(facts, guest, snapshot)
        # Where nobody could say, a finding refuses it.
        wanted = _wanted(facts, guest) or ""
        jobs = [job_to_run(facts, place) for place in jobs_of(facts, guest) if not stuck_job(facts, place)]
        going = going_of(facts, guest, newer.ours, self.accepted)
        given_up = ha_commands.given_up(facts, sids=(_sid(guest),))
        place = PlacedGuest(guest.vmid, guest.type, guest.node)
        promise = GuestPromise(guest.vmid, guest.type, self.start or snapshot.vmstate, guest.node)
        return Premise(place, going, wanted, tuple(jobs), given_up, _promises(facts, promise, wanted))

    def lanes(self, premise: Premise) -> Iterator[Lane]:
        """Yield one lane: newer snapshots, the rollback, replication; around them the guest is left alone by HA."""
        place = premise.place
        steps = list(deletions(premise.newer, wait=self.wait, most=1))
        # The same job may have to run before, and has to run again afterwards.
        steps = [replace(step, id=f"before/{step.id}") if step.id.startswith("run/") else step for step in steps]
        steps += [self._roll_back(place), *(replicate(job) for job in premise.jobs)]
        first, *others = ha_commands.around(
            steps, sid=_sid(place), state=premise.wanted, through=place.node, given_up=premise.given_up
        )
        # Waited for before HA looks away, not meanwhile.
        free = partial(guest_marks.free, node=place.node, vmid=place.vmid)
        first = replace(first, gate=(*first.gate, free), gate_reads=first.gate_reads | READS, gate_timeout=self.wait)
        yield Lane((first, *others, *guest_state.verification_step(premise.promises)))

    def _roll_back(self, place: PlacedGuest) -> Step:
        node, vmid = place.node, place.vmid
        task = f"rollback-{vmid}-{self.now}"
        argv = (PROGRAMS[place.type], "rollback", str(vmid), self.snapshot, *(("--start", "1") if self.start else ()))
        looks = "test that /etc/pve is writable, and stop if it is not"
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
                Command(node, probe, _PROBE_SECONDS, note=looks, may_refuse=True),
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
    """Return what HA calls a guest."""
    return f"{_SIDS[guest.type]}:{guest.vmid}"


def _wanted(facts: ClusterFacts, guest: Guest) -> str | None:
    """Return what HA wants of a guest; empty where it is not under HA, None where nobody could say."""
    try:
        return ha_commands.wanted(facts, sid=_sid(guest))
    except ValueError:
        return None


@dataclass(frozen=True, slots=True)
class InTheWay:
    """Snapshots of a guest's disks that are newer than the one that it is to go back to, where the storage minds.

    ZFS does, and storages on which each snapshot stands on the one before.

    Attributes:
        ours: those that the guest's configuration has, the newest first.
        strange: others, as ``DATASET@NAME``; those of replication are not among them: Proxmox VE removes these itself.
    """

    ours: tuple[str, ...]
    strange: tuple[str, ...]


def snapshot_called(guest: Guest, name: str) -> GuestSnapshot:
    """Return a guest's snapshot of that name, which an operator has typed."""
    found = next((one for one in guest.conf.snapshots if one.name == name), None) if guest.conf else None
    if found is None:
        why = f"guest {guest.vmid} has no snapshot named {name}"
        if guest.conf is None:
            why = f"the configuration of guest {guest.vmid} could not be read"
        raise UsageError(why, hint=f"list the snapshots: {PROGRAM} snapshot.list")
    return found


def in_the_way(facts: ClusterFacts, guest: Guest, snapshot: GuestSnapshot) -> InTheWay:
    """Return the snapshots that are newer on disks whose storage minds. *facts* hold ZFS and REPLICATION."""
    pool, storages = pools(facts).get(guest.node), view(facts).storages or {}
    known = {one.name: one.snaptime or 0 for one in guest.conf.snapshots} if guest.conf else {}
    ours = dict.fromkeys(_chained(guest, snapshot, storages), 0)
    strange = []
    for dataset in datasets(snapshot, storages):
        taken = pool.snapshots.get(dataset, ()) if pool else ()
        # Nothing is newer than a snapshot that is not there.
        after = next((one.txg for one in taken if one.name == snapshot.name), inf)
        for one in taken:
            if one.txg <= after or one.name.startswith(REPLICATION):
                continue
            if one.name in known:
                ours[one.name] = max(one.txg, ours.get(one.name, 0))
            else:
                strange.append(f"{dataset}@{one.name}")
    newest_first = sorted(ours, key=lambda name: (known[name], ours[name]), reverse=True)
    return InTheWay(tuple(newest_first), tuple(strange))


def _unread(facts: ClusterFacts, guest: Guest, snapshot: GuestSnapshot) -> bool:
    """Is nothing known of the ZFS disks that would go back? Then nothing would seem to be in the way."""
    storages = view(facts).storages
    return storages is None or (guest.node not in pools(facts) and bool(datasets(snapshot, storages)))


def _chained(guest: Guest, snapshot: GuestSnapshot, storages: Mapping[str, Storage]) -> Iterator[str]:
    """Yield the guest's newer snapshots that stand on this one as volumes of a chain."""
    chains = {
        (storage, name)
        for storage, name in volumes_of(snapshot)
        if name.endswith(".qcow2") and storage in storages and is_chain(storages[storage])
    }
    for one in guest.conf.snapshots if guest.conf and chains else ():
        if (one.snaptime or 0) > (snapshot.snaptime or 0) and not chains.isdisjoint(volumes_of(one)):
            yield one.name


def rollback_findings(facts: ClusterFacts, guest: Guest, snapshot: GuestSnapshot) -> Iterator[Finding]:
    """Yield what is in the way, and what is lost."""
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
    without = (*lacking(facts, guest, snapshot), *volume_orphans.lacking(facts, guest, snapshot))
    if without:
        message = f"cannot roll back {name}: snapshot {snapshot.name} is missing on {', '.join(without)} ({guest.node})"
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
    """Has the task that takes a guest back ended well? One that met a lock or lost quorum may be tried again."""
    verdict = tasks.not_failed(facts, node=node, task=task)
    if verdict.met or not verdict.final:
        return verdict
    return failed_permanently(
        verdict.why, transient=guest_marks.passes(verdict.why) and guest_marks.unlocked(facts, node=node, vmid=vmid).met
    )


def stands_on(facts: ClusterFacts, *, node: str, vmid: int, name: str) -> Verdict:
    """Does the guest stand on that snapshot now?"""
    guest = guest_marks.marked(facts, node=node, vmid=vmid)
    if guest is None or guest.conf is None:
        return unmet(f"the configuration of guest {vmid} could not be read on {node}")
    if guest.conf.get("parent") == name:
        return MET
    return unmet(f"{WORDS[guest.type]} {vmid} has not been rolled back: its parent snapshot is not {name}")
