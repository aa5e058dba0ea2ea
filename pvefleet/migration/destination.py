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
from pvefleet.facts.guests import GUESTS
from pvefleet.facts.ha import HA
from pvefleet.facts.health import HOST_KEY
from pvefleet.facts.room import ROOM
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

READS = frozenset({GUESTS, HA, HOST_KEY, ROOM, *COPY_READS, *guest_lanes.READS})
"""The sections needed to decide whether a guest can migrate to a node."""


class MigrationMode(StrEnum):
    """The kind of migration."""

    MIGRATE = "migrate"
    """Disks that the target does not have yet are copied in full."""
    SWITCHOVER = "switchover"
    """Only to the target of a replication job. The replica is updated first."""
    FAILBACK = "failback"
    """A switchover to a former owner, to which the job is disabled and which still has the guest's old disks.

    Unless guests are selected explicitly, only guests with such a disabled job move. Other guests are also replicated
    to that node, but never ran there.
    """


@dataclass(frozen=True, slots=True)
class Migration:
    """The migration of one guest.

    Attributes:
        running: the guest is running, and will also run on the target.
        job: the replication job to the target; empty if there is none.
        off: that job is disabled.
        begun: the Unix time at which the job's last run began.
        within: the timeout for its next run, in seconds.
        in_the_way: cloud-init images on the target that would block the migration. Every start regenerates them.
        elsewhere: the guest is replicated, but only to other nodes. Proxmox VE then live-migrates it only with
            ``--force``.
        tight: a clause that says which storage on the target is too small if the disks fill up; empty if they fit.
        ha: the HA service ID if HA is asked to move the guest; otherwise empty.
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
    """A node that is to receive guests, with the data needed to check each guest against it.

    Attributes:
        place: None if the node was not read.
        view: the replication jobs; None if no quorate node reported them.
        jobs: the jobs to this node, by guest.
        free: the bytes that remain on each active storage after the guests that are already planned.
        accepted: the accepted risks, each as ``CODE:SUBJECT``.
        replicated: the guests that have a replication job to any node.
        last_writes: by guest, the finding that the node has unreplicated data that a migration would overwrite.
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
        """Reserve capacity for a guest that has no obstacles, so that less remains for the next guest."""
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
        """Return the migration of a guest that has no obstacles."""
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
    """Return the node *to* as a migration target. With *only_off*, consider only the disabled jobs to that node."""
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
    target, wanted = seen.place, needs_of(seen.facts, guest)
    if target is None:
        yield Doubt(seen.to, "the node status", essential=True)
    elif isinstance(wanted, Doubt):
        yield wanted
    elif seen.view is None or seen.storages is None:
        yield Doubt(seen.to, "replication.cfg" if seen.view is None else "storage.cfg", essential=True)
    elif missing := _missing_disks(seen, guest):
        yield from map(Obstacle, _without_disks(seen, guest, target, missing))
        yield from can_start(wanted, target).reasons
    elif guest.state is GuestState.UNKNOWN:
        yield Doubt(guest.node, "the state of the guests", essential=True)
    else:
        running = guest.state is GuestState.RUNNING
        if seen.ha.resources is None:
            yield Doubt(guest.node, "the HA resources", essential=True)
        elif not by_ha and under_ha(guest, seen.ha)[0]:
            command = f"{PROGRAM} ha.migrate {guest.vmid} {target.name}"
            yield Obstacle(f"the guest is an HA resource and must be migrated by HA: {command}")
        if wanted.lock:
            yield Obstacle(f"the guest is locked ({wanted.lock})")
        yield from can_migrate(seen.facts, guest, target.name, live=live, by_ha=by_ha).reasons
        source = seen.pools.get(guest.node)
        if target.pool is not None and source is not None:
            sent = sent_by_zfs(migrating_guest(seen.facts, guest, target.name, live=live and running), seen.storages)
            if why := unsendable(sent, (guest.node, source), (target.name, target.pool)):
                yield Obstacle(why)
        elif wanted.disks or job:
            # A migration runs the replication job, which could overwrite unreplicated data on the target.
            yield Doubt(
                target.name if target.pool is None else guest.node, "the ZFS volumes", essential=job is not None
            )
        if crowded := target.crowded(wanted, start=running, source=source):
            yield Obstacle(f"not enough capacity on {target.name}: {crowded}")
        if seen.mode is not MigrationMode.MIGRATE and (wanted.disks or wanted.bound) and job is None:
            yield Obstacle(f"the guest has no replication job to {target.name}")
        if job and job.remove_job:
            yield Obstacle(f"replication job {job.id} is being removed")
        if job and target.pool is not None and source is not None:
            yield from map(Obstacle, _overwritten(seen, guest, job))


def _overwritten(seen: Destination, guest: Guest, job: ReplicationJob) -> Iterator[str]:
    """Yield an obstacle if the migration, which runs the job to the target, would overwrite data only that node has."""
    found = next(overwritten(seen.facts, WantedCopy(job.id, guest.node, seen.to)), None)
    if found is None:
        return
    if found.code == LAST_COPY_WOULD_GO:
        # This may be the last copy of the guest's data, so the risk cannot be accepted.
        yield found.message
        return
    message, evidence = f"{seen.to} has unreplicated data of guest {guest.vmid}", found.evidence
    finding = WRITES_NOBODY_ELSE_HAS.finding(str(guest.vmid), message, evidence or (found.message,), node=seen.to)
    seen.last_writes[guest.vmid] = finding
    if f"{finding.code}:{finding.subject}" not in seen.accepted:
        yield f"the migration would overwrite the guest's unreplicated data on {seen.to}"


def _needs(seen: Destination, guest: Guest) -> Needs:
    wanted = needs_of(seen.facts, guest)
    assert isinstance(wanted, Needs)
    return wanted


def _missing_disks(seen: Destination, guest: Guest) -> tuple[str, ...]:
    """Return the guest's disks that are known to be missing on its own node."""
    pool = seen.pools.get(guest.node)
    if pool is None or guest.conf is None or seen.storages is None:
        return ()
    return tuple(disk.dataset for disk in _needs(seen, guest).disks if disk.dataset not in pool.datasets)


def _without_disks(seen: Destination, guest: Guest, there: TargetNode, missing: tuple[str, ...]) -> Iterator[str]:
    """Yield why a guest whose node has lost its disks cannot be recovered from its replica on the target."""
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
    """Return the guest's cloud-init images that already exist on the target. They are never replicated."""
    volumes = [value.partition(",")[0] for _, value in (guest.conf.options if guest.conf else ())]
    image = f":vm-{guest.vmid}-cloudinit"
    images = [
        dataset_of(volume, storages)
        for volume in volumes
        if volume.endswith(image) and volume.partition(":")[0] in storages
    ]
    return tuple(name for name in images if there and there.pool and name in there.pool.datasets)
