"""``snapshot.delete`` and ``snapshot.prune``: snapshots deleted, the oldest of a guest first, guests side by side."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass, field, replace
from functools import lru_cache, partial
from typing import ClassVar

from pvefleet.cluster import detached_tasks as detached
from pvefleet.cluster.cached_per_facts import cached_per_facts
from pvefleet.cluster.status import GuestState
from pvefleet.cluster.verdict import Check
from pvefleet.core.errors import Refused
from pvefleet.core.finding import Finding
from pvefleet.core.formatting import count, listed, named
from pvefleet.core.program import PROGRAM
from pvefleet.engine.detached import queue_ended
from pvefleet.engine.procedure import Command, Lane, Procedure, Step
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.section import Section
from pvefleet.findings.snapshots import GUESTS_WITHOUT_DISKS, SNAPSHOTS_UNKNOWN
from pvefleet.guests import guest_marks, lost_disks, snapshot_disks
from pvefleet.guests.guest_inventory import Guest
from pvefleet.guests.guest_lanes import READS, TASK_SECONDS, Limits, PlacedGuest, place_of
from pvefleet.guests.guest_locks import unlock
from pvefleet.guests.lost_disks import WithoutDisks
from pvefleet.guests.replication_view import JobPlace
from pvefleet.guests.snapshot_disks import jobs_of, runs_first
from pvefleet.replication import job_run
from pvefleet.replication.replication_run import run_step
from pvefleet.snapshots import snapshot_guests, snapshot_removal
from pvefleet.snapshots.retention import Keep
from pvefleet.snapshots.snapshot_guests import about
from pvefleet.snapshots.snapshot_removal import Series
from pvefleet.snapshots.snapshot_task import drop

_LEFT = "snapshot-delete"
"""The lock that a deletion leaves which was killed."""


@dataclass(frozen=True, slots=True)
class JobToRun:
    """A replication job that has to copy the guest before anything goes on.

    Attributes:
        since: when its last run began.
        within: seconds that the new one may take.
    """

    place: JobPlace
    since: int = field(compare=False)
    within: float = field(compare=False)


@dataclass(frozen=True, slots=True)
class Going:
    """What goes of one guest.

    Attributes:
        names: its snapshots, in the order in which they are deleted.
        forced: those of them that take force, and may have it.
        held: those that take force and may not, the last of all, each with what was seen.
        jobs: what has to run first.
        ready: ids of the guest's replication jobs that would run, should Proxmox VE want that of one only then.
    """

    place: PlacedGuest
    names: tuple[str, ...]
    forced: tuple[str, ...] = ()
    held: tuple[tuple[str, str], ...] = ()
    jobs: tuple[JobToRun, ...] = ()
    ready: tuple[str, ...] = field(default=(), compare=False)


@dataclass(frozen=True, slots=True)
class Premise:
    """What the plan rests on."""

    going: tuple[Going, ...]


@dataclass(frozen=True, slots=True)
class _Chosen:
    """What a command line comes to.

    Attributes:
        going: those that lose snapshots, by number, with the names of these in the order in which they go.
        spared: those whose data is on other nodes alone, with their snapshots.
    """

    meant: snapshot_guests.Meant
    going: tuple[tuple[Guest, tuple[str, ...]], ...]
    spared: tuple[WithoutDisks, ...]


@cached_per_facts
def _known(_facts: ClusterFacts) -> dict[object, _Chosen]:
    """Return what has been worked out of these facts, by the procedure that did: nothing yet."""
    return {}


@dataclass(frozen=True, slots=True, kw_only=True)
class _Deletion(Procedure[Premise]):
    """What both commands do with the snapshots that they mean.

    Attributes:
        guests: the selector.
        on: names of nodes that it is narrowed to; none for the whole cluster.
        wait: seconds for which a guest is waited for that is locked or being replicated.
        accepted: the risks that were taken, as ``CODE:SUBJECT``.
    """

    reads: ClassVar[frozenset[Section]] = frozenset(
        {Section.QUORUM, Section.GUEST_CONFIGS, Section.GUESTS, Section.REPLICATION, Section.ZFS, *READS}
    )
    stops_all: ClassVar[bool] = False
    premise_type: ClassVar[type[Premise]] = Premise
    status_command: ClassVar[str] = f"{PROGRAM} guest.list"

    guests: str
    on: tuple[str, ...] = ()
    wait: float = 600.0
    limits: Limits = field(default_factory=Limits)
    accepted: tuple[str, ...] = ()

    @property
    def next_command(self) -> str:
        """What comes next."""
        return f"{PROGRAM} snapshot.list"

    def names(self, facts: ClusterFacts, guest: Guest) -> Sequence[str]:
        """Return what is to go of a guest, in that order."""
        raise NotImplementedError

    def impact(self, premise: Premise, facts: ClusterFacts) -> tuple[str, ...]:
        """Return the guests that lose snapshots, and the VMs that may pause during the deletion."""
        losing = [going for going in premise.going if going.names]
        if not losing:
            return ()
        snapshots = count(sum(len(going.names) for going in losing), "snapshot")
        vmids = {going.place.vmid for going in losing}
        guests = (guest for guest, _ in self._chosen(facts).going if guest.vmid in vmids)
        pausing = [guest.vmid for guest in guests if snapshot_removal.may_pause(facts, guest)]
        owners = f"{'guest' if len(vmids) == 1 else 'guests'} {listed(sorted(vmids))}"
        return (
            f"{snapshots} of {owners} will be deleted permanently",
            f"VMs that may pause during the deletion: {listed(pausing)}" if pausing else "no guest is stopped",
        )

    def findings(self, facts: ClusterFacts) -> Iterator[Finding]:
        """Yield what is to be known of the guests and their snapshots."""
        chosen, subject = self._chosen(facts), facts.cluster or "cluster"
        unknown = {guest.vmid: why for guest in chosen.meant.guests if (why := snapshot_guests.not_known(guest))}
        yield from about(SNAPSHOTS_UNKNOWN, subject, "the snapshots of these guests could not be read:", unknown)
        spared = {one.vmid: f"missing on {one.node}: {', '.join(one.missing)}" for one in chosen.spared}
        message = "no snapshots are deleted from these guests, because their disks are missing:"
        yield from about(GUESTS_WITHOUT_DISKS, subject, message, spared)
        losing = tuple(guest for guest, _ in chosen.going)
        yield from snapshot_guests.findings(facts, replace(chosen.meant, guests=losing, templates=()))
        yield from snapshot_removal.removal_findings(facts, chosen.going)

    def premise(self, facts: ClusterFacts) -> Premise:
        """Return what goes of each guest."""
        going = self._chosen(facts).going
        return Premise(tuple(going_of(facts, guest, names, self.accepted) for guest, names in going))

    def lanes(self, premise: Premise) -> Iterator[Lane]:
        """Yield a lane for each guest: the jobs that have to run first, then snapshot after snapshot."""
        for going in premise.going:
            steps = tuple(deletions(going, wait=self.wait, most=self.limits.node))
            yield going.place.lane(steps, self.limits)

    def _chosen(self, facts: ClusterFacts) -> _Chosen:
        """Return what goes of each guest. Findings and premise both ask: there may be a hundred thousand snapshots."""
        known, key = _known(facts), replace(self, accepted=())
        if key not in known:
            known[key] = self._choose(facts)
        return known[key]

    def _choose(self, facts: ClusterFacts) -> _Chosen:
        meant = snapshot_guests.meant(facts, self.guests, self.on)
        every = ((guest, tuple(self.names(facts, guest))) for guest in (*meant.guests, *meant.templates))
        losing = sorted(((guest, names) for guest, names in every if names), key=lambda pair: pair[0].vmid)
        lost = lost_disks.guests_without_disks(facts) if losing else {}
        going = tuple((guest, names) for guest, names in losing if guest.vmid not in lost)
        spared = tuple(lost[guest.vmid] for guest, _ in losing if guest.vmid in lost)
        return _Chosen(meant, going, spared)


@dataclass(frozen=True, slots=True, kw_only=True)
class DeleteSnapshots(_Deletion):
    """Delete the snapshot of that name of each guest that has it."""

    name: ClassVar[str] = "snapshot.delete"
    reads: ClassVar[frozenset[Section]] = _Deletion.reads | {Section.VOLUMES}

    snapshot: str

    def summary_of(self, premise: Premise) -> str:
        """Return the same with what the plan knows."""
        return f"{self.summary} of {named([one.place.shown for one in premise.going], 'guest')}"

    @property
    def summary(self) -> str:
        """What it does."""
        return f"delete snapshot {self.snapshot}"

    def names(self, facts: ClusterFacts, guest: Guest) -> Sequence[str]:  # noqa: ARG002 - the name alone decides
        """Return the name where the guest has such a snapshot."""
        snapshots = guest.conf.snapshots if guest.conf else ()
        return [one.name for one in snapshots if one.name == self.snapshot]

    def premise(self, facts: ClusterFacts) -> Premise:
        """Return the guests that have it."""
        premise = _Deletion.premise(self, facts)
        if not premise.going:
            hint = f"list the snapshots: {PROGRAM} snapshot.list"
            raise Refused(f"none of the selected guests has a snapshot named {self.snapshot}", hint=hint)
        return premise


@dataclass(frozen=True, slots=True, kw_only=True)
class PruneSnapshots(_Deletion):
    """Delete the snapshots of a series that no rule keeps.

    Attributes:
        now: seconds since the epoch, when the command was given: a plan must not change by being looked at.
        coming: name of a snapshot that is taken first, and counts as well; empty where none is.
        only_running: is that one taken of guests that run, and of no others?
    """

    name: ClassVar[str] = "snapshot.prune"

    series: Series
    keep: Keep
    now: int
    coming: str = ""
    only_running: bool = False

    def summary_of(self, premise: Premise) -> str:
        """Return the same with what the plan knows."""
        return f"delete {count(sum(len(one.names) for one in premise.going), 'snapshot')} that no retention rule keeps"

    @property
    def summary(self) -> str:
        """What it does."""
        return "delete the snapshots that no retention rule keeps"

    @property
    def nothing_to_do_reason(self) -> str:
        """Why nothing has to be done, where there is no step."""
        return "the retention rules keep all snapshots"

    def names(self, facts: ClusterFacts, guest: Guest) -> Sequence[str]:
        """Return what no rule keeps."""
        takes = not self.only_running or guest.state is GuestState.RUNNING
        coming = self.coming if takes else ""
        return snapshot_removal.pruned(facts, guest, self.series, self.keep, now=self.now, coming=coming)


def going_of(facts: ClusterFacts, guest: Guest, names: Sequence[str], accepted: Collection[str]) -> Going:
    """Return what has to be known to delete these snapshots in this order. *accepted* are ``CODE:SUBJECT``."""
    # With one that does not run there is no use in waiting: the deletion says so at once.
    ready = [one for one in jobs_of(facts, guest) if not snapshot_removal.stuck_job(facts, one)] if names else []
    first = runs_first(facts, guest) if ready else ()
    taking_force = snapshot_removal.forced(facts, guest, names)
    key = {name: f"{code}:{guest.vmid}/{name}" for name, (code, _) in taking_force.items()}
    held = {name for name in taking_force if key[name] not in accepted}
    return Going(
        place_of(facts, guest),
        tuple(name for name in names if name not in held),
        tuple(name for name in taking_force if name not in held),
        tuple((name, f"{why} ({key[name]})") for name, (_, why) in taking_force.items() if name in held),
        tuple(job_to_run(facts, one) for one in ready if one in first),
        tuple(one.job for one in ready),
    )


def deletions(going: Going, *, wait: float, most: int) -> Iterator[Step]:
    """Yield the steps: the jobs that have to run first, then snapshot after snapshot.

    *wait* are the seconds for which the guest is waited for. At *most* so many tasks run on its node at the same time.
    """
    yield from map(replicate, going.jobs)
    for name in going.names:
        yield delete(going.place, name, force=name in going.forced, jobs=going.ready, wait=wait, most=most)
    for name, why in going.held:
        step = delete(going.place, name, wait=0.0, most=most)
        yield replace(step, gate=(partial(snapshot_guests.held_back, why=why),))


def job_to_run(facts: ClusterFacts, place: JobPlace) -> JobToRun:
    """Return a job with what is known of its runs."""
    view = snapshot_disks.view(facts)
    since, _ = job_run.last_begun(view, place)
    return JobToRun(place, since, job_run.patience(view, place))


def replicate(job: JobToRun) -> Step:
    """Return the step that has the job run, unless every disk has the snapshot of its last good run."""
    step = run_step(job.place, since=job.since, within=job.within)
    return replace(
        step,
        reads=step.reads | {Section.ZFS, Section.GUEST_CONFIGS},
        done=(partial(snapshot_disks.job_has_copied, place=job.place),),
        settled=step.done,
    )


def delete(
    place: PlacedGuest, name: str, *, force: bool = False, jobs: Sequence[str] = (), wait: float, most: int
) -> Step:
    """Return the step that deletes a snapshot, by *force* without Proxmox VE's checks.

    *jobs* are ids of replication jobs that are run where Proxmox VE wants that before.
    """
    node, vmid = place.node, place.vmid
    gate, free = _before(place, force=force)
    return Step(
        id=f"delete/{vmid}/{name}",
        title=f"{'force-delete' if force else 'delete'} snapshot {name} of {place.shown}",
        reads=READS,
        # Locks and tasks are looked at once more on the node, and the task begins only when its turn comes.
        allow_cached_facts=True,
        gate=gate,
        gate_timeout=wait,
        act=(free, drop(place, name, force=force, jobs=jobs, most=most)),
        done=(partial(guest_marks.lacks_snapshot, node=node, vmid=vmid, name=name),),
        settled=(partial(guest_marks.went_well, node=node, vmid=vmid, task=place.task, name=name, takes=False),),
        watch=(queue_ended(node),),
        timeout=TASK_SECONDS,
    )


@lru_cache(maxsize=64)
def _before(place: PlacedGuest, *, force: bool) -> tuple[tuple[Check, ...], Command]:
    """Return what is asked before a deletion and what takes off a lock: the same for every snapshot of a guest."""
    locks = (_LEFT, "snapshot") if force else (_LEFT,)
    gate = (
        partial(guest_marks.free, node=place.node, vmid=place.vmid, but=locks),
        partial(detached.idle, node=place.node, task=place.task),
    )
    return gate, unlock(place, locks, only_if="only if an interrupted deletion left a stale lock")
