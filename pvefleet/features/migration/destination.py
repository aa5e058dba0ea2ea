"""One target node of a migration plan: whether a guest can still go there, and by which replication job."""

from __future__ import annotations

from collections.abc import Collection, Iterator
from dataclasses import dataclass, field, replace
from enum import StrEnum
from functools import partial
from operator import ne

from parsers.replication_cfg import ReplicationJob
from pvefleet.core.advice import pvefleet_step
from pvefleet.core.finding import Finding
from pvefleet.core.findings.catalogue import kind_by_code
from pvefleet.core.findings.failover import UNREPLICATED_DATA
from pvefleet.core.findings.jobs import REPLICATION_OVERWRITES_DATA
from pvefleet.core.findings.rescue import salvage_command
from pvefleet.core.program import PROGRAM
from pvefleet.core.stored_names import stored_as
from pvefleet.core.task_call import TaskCall
from pvefleet.features.failover.decide import why_left_to_ha
from pvefleet.features.failover.decision import Risk
from pvefleet.features.failover.from_replica import ReplicaRecovery, is_left_alone_by_ha, plan_replica_recovery
from pvefleet.features.guests import startup
from pvefleet.features.guests.needs import Needs
from pvefleet.features.guests.placement.fit import Doubt, Fit, Need, Obstacle
from pvefleet.features.guests.placement.migration_volumes import CopiedVolume, copied_volumes, fully_copied_disks
from pvefleet.features.guests.placement.node_fit import (
    can_migrate,
    can_start,
    migrating_guest,
    needs_of,
    replication_job,
)
from pvefleet.features.guests.placement.prerequisites import replica_obstacles
from pvefleet.features.guests.placement.replica_fit import overwrite_findings, why_unsendable
from pvefleet.features.guests.placement.storage_map import SAME_STORAGES, StorageMap
from pvefleet.features.guests.placement.target_node import TargetNode, target_node
from pvefleet.features.guests.placement.volume_fit import cloud_init_images, misplaced_disks
from pvefleet.features.guests.replicas.jobs import quorate_view
from pvefleet.features.guests.steps.copy_estimate import estimate_copy
from pvefleet.features.guests.steps.downtime import CopyEstimate
from pvefleet.features.replication import run_checks
from pvefleet.model.cluster import Cluster
from pvefleet.model.copies.listing import best_replica
from pvefleet.model.copies.old_volumes import old_volumes
from pvefleet.model.guests import owed
from pvefleet.model.guests.guest import Guest, GuestState
from pvefleet.model.nodes.releases import CONNTRACK_SINCE, release_of
from pvefleet.model.replicas.jobs import JobPlace
from pvefleet.model.replicas.target_only import pool_of, unavailable_for_guest
from pvefleet.model.replicas.unavailable_pools import UnavailablePool
from pvefleet.model.runs.storage import write_problem_fix

GIB = 2**30


class MigrationMode(StrEnum):
    """The kind of migration."""

    MIGRATE = "migrate"
    """Disks that the target does not have yet are copied in full."""
    SWITCHOVER = "switchover"
    """Only to the target of a replication job. The replica is updated first."""
    FAILBACK = "failback"
    """A switchover to a former owner, to which the job is disabled and which still has the guest's old disks.

    Unless guests are selected explicitly, only rescued guests and those with such a disabled job move. Other guests are
    also replicated to that node, but never ran there. A guest that was restored from a backup needs no job, and its
    disks are copied in full.
    """


@dataclass(frozen=True, slots=True)
class Migration:
    """The migration of one guest.

    Attributes:
        running: the guest is running, and will also run on the target.
        job: the replication job to the target; empty if there is none.
        off: that job is disabled.
        last_started: the Unix time at which the last run of the job started.
        within: the timeout for its next run, in seconds.
        in_the_way: cloud-init images on the target that would block the migration. Every start regenerates them.
        elsewhere: the guest is replicated, but only to other nodes. Proxmox VE then live-migrates it only with
            ``--force``.
        tight: a clause that says which storage on the target is too small if the disks fill up; empty if they fit.
        ha: the HA service ID if HA is asked to move the guest; otherwise empty.
        unverified: a source of the target was not read. Such a plan runs only after the operator has accepted that.
        shutdown_timeout: seconds that a running container gets to shut down.
        replicating: a replication job of the guest is running.
        conntrack: both nodes can migrate the firewall's connection states with a running VM.
        target_storage: the storage mapping for the native command; empty if there is none.
        old_volumes: the volumes that a restored guest has, or may have, left on the target. They keep their data.
    """

    vmid: int
    type: str
    name: str
    source: str
    target: str
    running: bool
    job: str
    off: bool
    last_started: int = field(compare=False, metadata=stored_as("begun"))
    within: float = field(compare=False)
    in_the_way: tuple[str, ...] = ()
    elsewhere: bool = False
    tight: str = field(default="", compare=False)
    ha: str = ""
    unverified: bool = field(default=False, compare=False)
    shutdown_timeout: int = startup.DEFAULT_SHUTDOWN_TIMEOUT
    replicating: bool = field(default=False, compare=False)
    conntrack: bool = field(default=False, compare=False)
    target_storage: str = ""
    estimate: CopyEstimate = field(default=CopyEstimate(), compare=False)
    old_volumes: tuple[str, ...] = field(default=(), compare=False)


class Destination:
    """The node *to* as a migration target, with the capacity that a plan leaves on it.

    Attributes:
        place: None if the node was not read.
        view: the replication jobs; None if no quorate node reported them.
        free: the bytes that remain on each active storage after the guests that are already planned.
        accepted: the accepted risks, each as ``CODE:SUBJECT``.
        unreplicated_data: by guest, the finding that the node has unreplicated data that a migration would overwrite.
        replica_risks: the findings about the replicas from which guests would be recovered, whether accepted or not.
    """

    def __init__(
        self,
        cluster: Cluster,
        to: str,
        mode: MigrationMode = MigrationMode.MIGRATE,
        accepted: Collection[str] = (),
        storage_map: StorageMap = SAME_STORAGES,
    ) -> None:
        self.cluster, self.to, self.mode, self.accepted, self.storage_map = cluster, to, mode, accepted, storage_map
        self.storages = cluster.storages_for_change.or_none
        self.place = target_node(cluster, to) if cluster.responding_node(to) else None
        self.view = quorate_view(cluster)
        self.free = cluster.node(to).free_space.or_else({})
        self.unreplicated_data: dict[int, Finding] = {}
        self.replica_risks: list[Finding] = []

    def job_of(self, vmid: int) -> ReplicationJob | None:
        """Return the guest's replication job to this node."""
        return replication_job(self.cluster, vmid, self.to) if self.view else None

    def fit(self, guest: Guest, *, by_ha: bool = False, live: bool = True) -> Fit:
        """Check that the guest can migrate to the node, with the capacity that the plan has left there.

        *by_ha*: HA moves the guest. *live*: a running VM moves without a stop.
        """
        return Fit.of(_reasons(self, guest, by_ha=by_ha, live=live))

    def reserve(self, guest: Guest) -> None:
        """Reserve capacity for a guest that has no obstacles, so that less remains for the next guest."""
        assert self.place is not None
        if _missing_disks(self, guest):
            wanted = _needs(self, guest)
            self.place.reserve(wanted, start=not wanted.template)
        else:
            wanted = _needs_on_target(self, guest)
            self.place.reserve(
                wanted, start=guest.state is GuestState.RUNNING, source=pool_of(self.cluster, guest.node)
            )

    def continues_from_replica(self, guest: Guest) -> ReplicaRecovery | str | None:
        """Return how a guest whose node has lost its disks runs on here, or why not; None if it has its disks."""
        if not (self.view and self.place and _missing_disks(self, guest)):
            return None
        names = (node.name for node in self.cluster.responding_nodes)
        pools = {name: None if _unavailable(self, guest, name) else pool_of(self.cluster, name) for name in names}
        recovery = plan_replica_recovery(self.cluster, self.view, _needs(self, guest), guest.node, self.place, pools)
        if isinstance(recovery, str):
            return recovery
        risks = recovery.guest.risks
        self.replica_risks.extend(_replica_risk_finding(risk, guest.vmid, self.to) for risk in risks)
        unaccepted = [risk.why for risk in risks if f"{risk.code}:{guest.vmid}" not in self.accepted]
        return unaccepted[0] if unaccepted else replace(recovery, guest=replace(recovery.guest, risks=()))

    def migration(self, guest: Guest, *, unverified: bool = False) -> Migration:
        """Return the migration of a guest that has no obstacles."""
        assert self.view is not None
        job = self.job_of(guest.vmid)
        place = JobPlace(job.id if job else f"{guest.vmid}-0", guest.node, self.to)
        old = old_volumes(self.cluster, guest.vmid, self.to)
        return Migration(
            vmid=guest.vmid,
            type=guest.type,
            name=guest.known_name,
            source=guest.node,
            target=self.to,
            running=guest.state is GuestState.RUNNING,
            job=job.id if job else "",
            off=bool(job and job.disabled),
            last_started=run_checks.last_run_start(self.view, place)[0],
            within=run_checks.run_timeout(self.view, place),
            replicating=run_checks.is_replicating(self.view, place),
            in_the_way=cloud_init_images(self.cluster, guest, self.to, self.storage_map),
            elsewhere=job is None and bool(self.view.jobs_of(guest.vmid)),
            tight=_reserve_disk_space(self, guest),
            unverified=unverified,
            shutdown_timeout=startup.shutdown_timeout(guest.conf),
            conntrack=min(release_of(self.cluster, guest.node), release_of(self.cluster, self.to)) >= CONNTRACK_SINCE,
            estimate=estimate_copy(
                self.cluster,
                guest,
                self.to,
                presynced=self.mode is not MigrationMode.MIGRATE,
                storage_map=self.storage_map,
            ),
            target_storage=self.storage_map.text,
            old_volumes=(*old.to_salvage, *old.kept, *old.unknown),
        )


def _reasons(node: Destination, guest: Guest, *, by_ha: bool, live: bool) -> Iterator[Obstacle | Doubt]:
    """Yield the answer of :func:`can_migrate`, and what only a plan knows: locks, capacity and the state of pools."""
    target, wanted, job = node.place, needs_of(node.cluster, guest), node.job_of(guest.vmid)
    migratable = partial(
        can_migrate, node.cluster, guest, node.to, live=live, by_ha=by_ha, storage_map=node.storage_map
    )
    if target is None:
        yield Doubt(node.to, "the node status", essential=True)
    elif isinstance(wanted, Doubt):
        yield wanted
    elif node.view is None or node.storages is None:
        yield Doubt(node.to, "replication.cfg" if node.view is None else "storage.cfg", essential=True)
    elif _unavailable(node, guest, node.to) and (
        unavailable := unavailable_for_guest(node.cluster, node.to, guest.vmid)
    ):
        storages = _storages_in_unavailable_pools(node, guest)
        yield from migratable().without(Need.STORAGE).reasons
        yield Obstacle(unavailable.explanation, Need.STORAGE, storages)
    elif _has_only_original_disks(node, guest) and (misplaced := misplaced_disks(node.cluster, guest)):
        yield misplaced
    elif missing := _missing_disks(node, guest):
        if unavailable := _unavailable(node, guest, guest.node):
            yield Doubt(guest.node, "the ZFS volumes", pool=unavailable)
        yield from map(Obstacle, _recovery_obstacles(node, guest, target, missing))
        yield from can_start(wanted, target).reasons
    elif guest.state is GuestState.UNKNOWN:
        yield Doubt(guest.node, "the state of the guests", essential=True)
    else:
        running = guest.state is GuestState.RUNNING
        if not node.cluster.ha.resources.is_read:
            yield Doubt(guest.node, "the HA resources", essential=True)
        elif not by_ha and why_left_to_ha(guest, node.cluster.ha)[0]:
            command = TaskCall("ha.migrate", guest.vmid, target.name)
            yield Obstacle(f"the guest is an HA resource and must be migrated by HA: {command}")
        if wanted.lock:
            yield Obstacle(f"the guest is locked ({wanted.lock})", Need.LOCK)
        yield from migratable().reasons
        yield from _storage_change_obstacles(node, guest, by_ha=by_ha)
        source = pool_of(node.cluster, guest.node)
        if target.pool is not None and source is not None:
            migrating = migrating_guest(node.cluster, guest, target.name, live=live and running)
            sent = (volume.dataset for volume in copied_volumes(migrating, node.storages))
            if why := why_unsendable(sent, (guest.node, source), (target.name, target.pool)):
                yield Obstacle(why)
        elif wanted.disks or job:
            # A migration runs the replication job, which could overwrite unreplicated data on the target.
            yield Doubt(
                target.name if target.pool is None else guest.node, "the ZFS volumes", essential=job is not None
            )
        if target.storage_problem:
            yield Obstacle(target.storage_problem, fix=write_problem_fix(node.cluster, target.name))
        elif crowded := target.capacity_problem(_needs_on_target(node, guest), start=running, source=source):
            need = Need.MEMORY if running and target.machinery and wanted.memory > target.memory else Need.POOL_SPACE
            yield Obstacle(f"not enough capacity on {target.name}: {crowded}", need)
        yield from map(Obstacle, _unsalvaged_old_volumes(node, guest))
        if job is None and (wanted.disks or wanted.node_bound) and _needs_job(node, guest):
            yield Obstacle(f"the guest has no replication job to {target.name}")
        if job and job.remove_job:
            yield Obstacle(f"replication job {job.id} is being removed")
        if job and target.pool is not None and source is not None:
            yield from map(Obstacle, _overwritten(node, guest, job))
            yield from replica_obstacles(node.cluster, JobPlace(job.id, guest.node, node.to))


def _needs_job(node: Destination, guest: Guest) -> bool:
    """Check that the guest's local disks may only move by replication. A restored guest fails back without a job."""
    if node.mode is MigrationMode.FAILBACK:
        return not owed.was_restored_from(node.cluster, guest.vmid, node.to)
    return node.mode is not MigrationMode.MIGRATE


def _has_only_original_disks(node: Destination, guest: Guest) -> bool:
    """Check that no recovery from a replica applies. A switchover also finds a replica whose job was deleted."""
    return node.mode is MigrationMode.MIGRATE and not node.cluster.replication.jobs_of(guest.vmid)


def _remapped(node: Destination, guest: Guest) -> list[CopiedVolume]:
    """Return the guest's volumes that move to another storage."""
    if not node.storage_map.pairs:
        return []
    migrating = replace(migrating_guest(node.cluster, guest, node.to, live=False), storage_map=node.storage_map)
    return [volume for volume in copied_volumes(migrating, node.storages or {}) if ne(*volume.storages)]


def _storage_change_obstacles(node: Destination, guest: Guest, *, by_ha: bool) -> Iterator[Obstacle]:
    """Yield the cases in which Proxmox VE would ignore the target storage, or break a replication job."""
    volumes = _remapped(node, guest)
    if volumes and by_ha:
        yield Obstacle(
            f"HA ignores the target storage; first remove the guest from HA: {PROGRAM} ha.remove {guest.vmid}"
        )
    if (jobs := node.cluster.replication.jobs_of(guest.vmid)) and any(volume.dataset for volume in volumes):
        command = TaskCall("replication.delete", jobs[0].id)
        yield Obstacle(f"replication needs the same storage on every node; first remove the job: {command}")


def _overwritten(node: Destination, guest: Guest, job: ReplicationJob) -> Iterator[str]:
    """Yield an obstacle if the migration, which runs the job to the target, would overwrite data only that node has."""
    found = next(overwrite_findings(node.cluster, JobPlace(job.id, guest.node, node.to)), None)
    if found is None:
        return
    if found.code != REPLICATION_OVERWRITES_DATA:
        # This may be the last copy of the guest's data, or the loss is unknown, so the risk cannot be accepted.
        yield found.message
        return
    message, evidence = f"{node.to} has unreplicated data of guest {guest.vmid}", found.evidence
    finding = UNREPLICATED_DATA.finding(str(guest.vmid), message, evidence or (found.message,), node=node.to)
    node.unreplicated_data[guest.vmid] = finding
    if f"{finding.code}:{finding.subject}" not in node.accepted:
        yield f"the migration would overwrite the guest's unreplicated data on {node.to}"


def _unsalvaged_old_volumes(node: Destination, guest: Guest) -> Iterator[str]:
    """Yield an obstacle if a restored guest would return to old volumes, which no salvage can rename afterwards."""
    old = old_volumes(node.cluster, guest.vmid, node.to)
    # No migration overwrites them, so only a failback waits for a storage that was not listed.
    if not (old.needs_salvage if node.mode is MigrationMode.FAILBACK else old.to_salvage):
        return
    message = f"{node.to} {'has' if old.to_salvage else 'may have'} unreplicated data of guest {guest.vmid}"
    finding = UNREPLICATED_DATA.finding(str(guest.vmid), message, old.evidence, node=node.to)
    node.unreplicated_data[guest.vmid] = finding
    if f"{finding.code}:{finding.subject}" not in node.accepted:
        risk = f"the guest's old disks on {node.to} could be deleted with the guest"
        yield f"{risk}; first save them: {salvage_command(node.to)}"


def _replica_risk_finding(risk: Risk, vmid: int, node: str) -> Finding:
    """Return the finding for a risk that a failover shares. Its last step accepts the risk for a switchover."""
    kind = kind_by_code(risk.code)
    *checks, accept = kind.fix
    command = TaskCall("guest.switchover --guests", vmid, "--to", node).accepting(f"{risk.code}:{vmid}")
    fix = (*checks, pvefleet_step("", command, condition=accept.condition))
    return kind.finding(str(vmid), f"cannot recover guest {vmid}: {risk.why}", fix=fix)


def _needs(node: Destination, guest: Guest) -> Needs:
    wanted = needs_of(node.cluster, guest)
    assert isinstance(wanted, Needs)
    return wanted


def _needs_on_target(node: Destination, guest: Guest) -> Needs:
    assert guest.conf is not None
    return node.storage_map.remaining_needs(_needs(node, guest), guest.conf, node.storages or {})


def _unavailable(node: Destination, guest: Guest, name: str) -> UnavailablePool | None:
    """Return the pool of the guest's disks that is unavailable on the node *name*, if any."""
    pool, needs = pool_of(node.cluster, name), _needs_on_target if name == node.to else _needs
    return pool.unavailable(disk.dataset for disk in needs(node, guest).disks) if pool else None


def _storages_in_unavailable_pools(node: Destination, guest: Guest) -> tuple[str, ...]:
    pool, disks = pool_of(node.cluster, node.to), _needs(node, guest).disks
    roots = {disk.dataset.rpartition("/")[0] for disk in disks if pool and pool.unavailable((disk.dataset,))}
    return tuple(name for name, storage in (node.storages or {}).items() if storage.get("pool") in roots)


def _missing_disks(node: Destination, guest: Guest) -> tuple[str, ...]:
    """Return the guest's disks that its own node does not list: they are missing, or their pool is unavailable."""
    pool = pool_of(node.cluster, guest.node)
    if pool is None or guest.conf is None or node.storages is None:
        return ()
    return tuple(disk.dataset for disk in _needs(node, guest).disks if disk.dataset not in pool.datasets)


def _recovery_obstacles(
    planned: Destination, guest: Guest, target: TargetNode, missing: tuple[str, ...]
) -> Iterator[str]:
    """Yield why a guest whose node has lost its disks cannot be recovered from its replica on the target."""
    wanted, unavailable = _needs(planned, guest), _unavailable(planned, guest, guest.node)
    cause = unavailable.explanation if unavailable else f"{guest.node} is missing volume {', '.join(missing)}"
    if planned.mode is not MigrationMode.SWITCHOVER:
        best = best_replica(planned.cluster, guest.vmid, except_on=guest.node)
        node = best.node if best else ""
        run = f"start the guest from its replica: {PROGRAM} guest.switchover --guests {guest.vmid} --to {node}"
        condition = "if the pool is permanently lost, " if unavailable else ""
        yield f"{cause}; {condition + run if best else 'no replica was found'}"
    if why_left_to_ha(guest, planned.cluster.ha)[0] and not is_left_alone_by_ha(planned.cluster, guest.vmid):
        yield (
            "the guest is an HA resource; remove it from HA first and add it again afterwards: ha-manager remove "
            f"{guest.sid}"
        )
    if guest.state is GuestState.RUNNING:
        yield f"the guest is still running on {guest.node}; stop it before you start its replica; {cause}"
    if wanted.lock:
        yield f"the guest is locked ({wanted.lock})"
    yield from wanted.node_bound
    if crowded := target.capacity_problem(wanted, start=not wanted.template):
        yield f"not enough capacity on {target.name}: {crowded}"


def _reserve_disk_space(node: Destination, guest: Guest) -> str:
    """Reserve space for file, LVM and remapped ZFS disks, and return a warning if they would not fit when full.

    This is only a warning, because most disks are not full.
    """
    found, storages, free, to = "", node.storages or {}, node.free, node.to
    disks = list(fully_copied_disks(guest.conf, storages)) if guest.conf else []
    disks += [(volume.storages[0].id, volume.size or 0) for volume in _remapped(node, guest) if volume.dataset]
    for source, size in disks:
        name = node.storage_map.target_of(source, storages)
        if name in free:
            free[name] -= size
            if free[name] < 0:
                short = -free[name] / GIB
                found = f"storage {name} on {to} would be {short:.1f} GiB too small if the guest's disks filled up"
    return found
