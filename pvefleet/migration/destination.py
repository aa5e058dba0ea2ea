"""One target node of a migration plan: whether a guest can still go there, and by which replication job."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass, field
from enum import StrEnum

from parsers.replication_cfg import ReplicationJob
from parsers.storage_cfg import Storage
from pvefleet.cluster.cached_per_facts import cached_per_facts
from pvefleet.cluster.ha_view import HaView, ha_view
from pvefleet.cluster.membership import membership
from pvefleet.cluster.status import GuestState
from pvefleet.core.finding import Finding
from pvefleet.core.program import PROGRAM
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.section import Section
from pvefleet.failover.checks import sid, storages_of, under_ha
from pvefleet.failover.from_copy import FromCopy, from_copy
from pvefleet.findings.failover import WRITES_NOBODY_ELSE_HAS
from pvefleet.findings.jobs import LAST_COPY_WOULD_GO
from pvefleet.guests import guest_lanes, guest_startup
from pvefleet.guests.copies import copy_of
from pvefleet.guests.copy_fit import WantedCopy, overwritten, unsendable
from pvefleet.guests.fit import Doubt, Fit, Obstacle
from pvefleet.guests.guest_inventory import Guest
from pvefleet.guests.guest_needs import Needs
from pvefleet.guests.migration_volumes import sent_by_zfs
from pvefleet.guests.node_fit import can_migrate, can_start, migrating_guest, needs_of
from pvefleet.guests.replica_tail import Pool, pool_of
from pvefleet.guests.replication_cover import dataset_of
from pvefleet.guests.replication_jobs import copies_to, view_of_record
from pvefleet.guests.replication_view import JobPlace, ReplicationView
from pvefleet.guests.target_node import TargetNode, target_node
from pvefleet.migration.storage_capacity import free_space, tight
from pvefleet.replication import job_run
from pvefleet.replication.replication_steps import COPY_READS

READS = frozenset({Section.GUESTS, Section.HA, Section.HOST_KEY, Section.ROOM, *COPY_READS, *guest_lanes.READS})
"""The sections needed to decide whether a guest can migrate to a node."""


class MigrationMode(StrEnum):
    """How guests go."""

    MIGRATE = "migrate"
    """Disks that are not there yet are sent whole."""
    SWITCHOVER = "switchover"
    """Only where a replication job leads; its copy is brought up to date first."""
    FAILBACK = "failback"
    """The same, to a node that had them before: its job is off, and its old disks are in the way.

    Where nobody is named, only those go: others are copied to that node as well, and were never at home there.
    """


@dataclass(frozen=True, slots=True)
class Migration:
    """One guest that goes.

    Attributes:
        running: does it run? Then it does so there as well.
        job: the replication job that leads there; empty without one.
        off: is that job disabled?
        begun: when its last run began, in seconds since the epoch.
        within: seconds that the next one may take.
        in_the_way: datasets on the target that keep a migration from it: cloud-init images, which any start makes anew.
        elsewhere: is it replicated, and to other nodes only? Proxmox VE moves it live from its copies only if forced.
        tight: where its disks, once they are full, would not fit on the target, a clause; empty where they do.
        ha: what HA calls it, where HA is told to move it; else empty.
        unverified: a source of the target was not read. Such a plan runs only after the operator has accepted that.
        shutdown_timeout: seconds that a running container gets to shut down.
    """

    vmid: int
    type: str
    name: str
    source: str
    target: str
    running: bool
    job: str
    off: bool
    begun: int = field(compare=False)
    within: float = field(compare=False)
    in_the_way: tuple[str, ...] = ()
    elsewhere: bool = False
    tight: str = field(default="", compare=False)
    ha: str = ""
    unverified: bool = field(default=False, compare=False)
    shutdown_timeout: int = guest_startup.DEFAULT_SHUTDOWN_TIMEOUT


@dataclass(frozen=True, slots=True)
class Destination:
    """A node that is to take guests, and what is looked at for each.

    Attributes:
        place: None where the node was not read.
        view: the replication jobs; None where nobody gave them.
        jobs: those that lead there, by guest.
        free: bytes that are left on each storage that works there, as far as nobody was counted in.
        accepted: risks that are taken, ``CODE:SUBJECT`` each.
        replicated: the guests that have a replication job to any node.
        last_writes: what nothing but these keeps from going there, by guest.
    """

    facts: ClusterFacts = field(repr=False)
    to: str
    mode: MigrationMode
    storages: Mapping[str, Storage] | None
    ha: HaView
    place: TargetNode | None
    pools: Mapping[str, Pool | None]
    view: ReplicationView | None
    jobs: Mapping[int, ReplicationJob]
    free: dict[str, int]
    replicated: frozenset[int]
    accepted: Collection[str]
    last_writes: dict[int, Finding] = field(default_factory=dict)

    def fit(self, guest: Guest, *, by_ha: bool = False, live: bool = True) -> Fit:
        """Check that the guest can migrate to the node, with the capacity that the plan has left there.

        *by_ha*: HA moves the guest. *live*: a running VM moves without a stop.
        """
        return Fit.of(_reasons(self, guest, self.jobs.get(guest.vmid), by_ha=by_ha, live=live))

    def take(self, guest: Guest) -> None:
        """Count in a guest that nothing hinders: less is left for the next."""
        assert self.place is not None
        wanted = _needs(self, guest)
        if _missing_disks(self, guest):
            self.place.take(wanted, start=not wanted.template)
        else:
            self.place.take(wanted, start=guest.state is GuestState.RUNNING, source=self.pools.get(guest.node))

    def continues_from_replica(self, guest: Guest) -> FromCopy | str | None:
        """Return how a guest whose node has lost its disks runs on here, or why not; None if it has its disks."""
        if self.view and self.place and _missing_disks(self, guest):
            return from_copy(self.facts, self.view, (_needs(self, guest), guest.node), self.place, self.pools)
        return None

    def migration(self, guest: Guest, *, unverified: bool = False) -> Migration:
        """Return how a guest goes there that nothing hinders."""
        assert self.view is not None
        job = self.jobs.get(guest.vmid)
        place = JobPlace(job.id if job else f"{guest.vmid}-0", guest.node, self.to)
        return Migration(
            vmid=guest.vmid,
            type=guest.type,
            name=guest.name or "",
            source=guest.node,
            target=self.to,
            running=guest.state is GuestState.RUNNING,
            job=job.id if job else "",
            off=bool(job and job.disabled),
            begun=job_run.last_begun(self.view, place)[0],
            within=job_run.patience(self.view, place),
            in_the_way=_images(guest, self.place, self.storages or {}),
            elsewhere=job is None and guest.vmid in self.replicated,
            tight=tight(guest, self.storages or {}, self.free, self.to),
            unverified=unverified,
            shutdown_timeout=guest_startup.shutdown_timeout(guest.conf),
        )


def destination(
    facts: ClusterFacts, to: str, mode: MigrationMode, *, only_off: bool = False, accepted: Collection[str] = ()
) -> Destination:
    """Return the node *to* as one that takes guests. *only_off*: of the jobs that lead there, those that are off."""
    view = view_of_record(facts)
    jobs_by_target, replicated = _jobs(facts)
    jobs = jobs_by_target.get(to, {})
    return Destination(
        facts=facts,
        to=to,
        mode=mode,
        storages=storages_of(facts),
        ha=ha_view(facts, membership(facts)),
        place=next((target_node(facts, to) for node in facts.responding_nodes if node.name == to), None),
        pools={node.name: pool_of(facts, node.name) for node in facts.responding_nodes},
        view=view,
        jobs={vmid: job for vmid, job in jobs.items() if job.disabled} if only_off else jobs,
        free=free_space(facts, to),
        replicated=replicated,
        accepted=accepted,
    )


@cached_per_facts
def _jobs(facts: ClusterFacts) -> tuple[Mapping[str, Mapping[int, ReplicationJob]], frozenset[int]]:
    """Return the replication jobs by target node and guest ID, and the guests that have a job."""
    view = view_of_record(facts)
    if view is None:
        return {}, frozenset()
    by_target: dict[str, dict[int, ReplicationJob]] = defaultdict(dict)
    for job in view.jobs:
        by_target[copies_to(view, job)][job.guest] = job
    return by_target, frozenset(job.guest for job in view.jobs)


def _reasons(
    seen: Destination, guest: Guest, job: ReplicationJob | None, *, by_ha: bool, live: bool
) -> Iterator[Obstacle | Doubt]:
    """Yield the answer of :func:`can_migrate`, and what only a plan knows: locks, capacity and the state of pools."""
    there, wanted = seen.place, needs_of(seen.facts, guest)
    if there is None:
        yield Doubt(seen.to, "the node status", essential=True)
    elif isinstance(wanted, Doubt):
        yield wanted
    elif seen.view is None or seen.storages is None:
        yield Doubt(seen.to, "replication.cfg" if seen.view is None else "storage.cfg", essential=True)
    elif missing := _missing_disks(seen, guest):
        yield from map(Obstacle, _without_disks(seen, guest, there, missing))
        yield from can_start(wanted, there).reasons
    elif guest.state is GuestState.UNKNOWN:
        yield Doubt(guest.node, "the state of the guests", essential=True)
    else:
        running = guest.state is GuestState.RUNNING
        if seen.ha.resources is None:
            yield Doubt(guest.node, "the HA resources", essential=True)
        elif not by_ha and under_ha(guest, seen.ha)[0]:
            command = f"{PROGRAM} ha.migrate {guest.vmid} {there.name}"
            yield Obstacle(f"the guest is an HA resource and must be migrated by HA: {command}")
        if wanted.lock:
            yield Obstacle(f"the guest is locked ({wanted.lock})")
        yield from can_migrate(seen.facts, guest, there.name, live=live, by_ha=by_ha).reasons
        source = seen.pools.get(guest.node)
        if there.pool is not None and source is not None:
            sent = sent_by_zfs(migrating_guest(seen.facts, guest, there.name, live=live and running), seen.storages)
            if why := unsendable(sent, (guest.node, source), (there.name, there.pool)):
                yield Obstacle(why)
        elif wanted.disks or job:
            # A migration runs the replication job, which could overwrite unreplicated data on the target.
            yield Doubt(there.name if there.pool is None else guest.node, "the ZFS volumes", essential=job is not None)
        if crowded := there.crowded(wanted, start=running, source=source):
            yield Obstacle(f"not enough capacity on {there.name}: {crowded}")
        if seen.mode is not MigrationMode.MIGRATE and (wanted.disks or wanted.bound) and job is None:
            yield Obstacle(f"the guest has no replication job to {there.name}")
        if job and job.remove_job:
            yield Obstacle(f"replication job {job.id} is being removed")
        if job and there.pool is not None and source is not None:
            yield from map(Obstacle, _overwritten(seen, guest, job))


def _overwritten(seen: Destination, guest: Guest, job: ReplicationJob) -> Iterator[str]:
    """Yield that a copy to the target would take away what only that has: a migration runs the job that leads there."""
    found = next(overwritten(seen.facts, WantedCopy(job.id, guest.node, seen.to)), None)
    if found is None:
        return
    if found.code == LAST_COPY_WOULD_GO:
        # The guest's last data, maybe: nobody may give that up.
        yield found.message
        return
    message, evidence = f"{seen.to} has unreplicated data of guest {guest.vmid}", found.evidence
    one = WRITES_NOBODY_ELSE_HAS.finding(str(guest.vmid), message, evidence or (found.message,), node=seen.to)
    seen.last_writes[guest.vmid] = one
    if f"{one.code}:{one.subject}" not in seen.accepted:
        yield f"the migration would overwrite the guest's unreplicated data on {seen.to}"


def _needs(seen: Destination, guest: Guest) -> Needs:
    wanted = needs_of(seen.facts, guest)
    assert isinstance(wanted, Needs)
    return wanted


def _missing_disks(seen: Destination, guest: Guest) -> tuple[str, ...]:
    """Return the disks of the guest that its own node was seen not to have."""
    pool = seen.pools.get(guest.node)
    if pool is None or guest.conf is None or seen.storages is None:
        return ()
    return tuple(disk.dataset for disk in _needs(seen, guest).disks if disk.dataset not in pool.datasets)


def _without_disks(seen: Destination, guest: Guest, there: TargetNode, missing: tuple[str, ...]) -> Iterator[str]:
    """Yield why a guest whose disks are not on its node cannot go on from its copy on the node that is to take it."""
    wanted = _needs(seen, guest)
    if seen.mode is not MigrationMode.SWITCHOVER:
        copies = ((copy_of(wanted.disks, pool).moment or 0, name) for name, pool in seen.pools.items() if pool)
        moment, node = max(copies, default=(0, ""))
        run = f"start the guest from its replica: {PROGRAM} guest.switchover --guests {guest.vmid} --to {node}"
        yield f"{guest.node} is missing volume {', '.join(missing)}; {run if moment else 'no replica was found'}"
    if under_ha(guest, seen.ha)[0]:
        yield (
            "the guest is an HA resource; remove it from HA first and add it again afterwards: ha-manager remove "
            f"{sid(guest)}"
        )
    if wanted.lock:
        yield f"the guest is locked ({wanted.lock})"
    yield from wanted.bound
    if crowded := there.crowded(wanted, start=not wanted.template):
        yield f"not enough capacity on {there.name}: {crowded}"


def _images(guest: Guest, there: TargetNode | None, storages: Mapping[str, Storage]) -> tuple[str, ...]:
    """Return the guest's cloud-init images that are on the target already; they are never replicated."""
    volumes = [value.partition(",")[0] for _, value in (guest.conf.options if guest.conf else ())]
    image = f":vm-{guest.vmid}-cloudinit"
    images = [dataset_of(one, storages) for one in volumes if one.endswith(image) and one.partition(":")[0] in storages]
    return tuple(name for name in images if there and there.pool and name in there.pool.datasets)
