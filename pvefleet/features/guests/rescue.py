"""How far the rescue of each guest of a failed node has come, and which command comes next.

Everything is derived from the cluster, so it also holds after HA's recovery, after a manual ``mv``, and on another
workstation. A replicated guest is recognized by its job, which has not succeeded since the guest moved. Any other
guest is known from the record that ``guest.failover`` and ``guest.restore`` write (:mod:`.model.guests.owed`), from
the black box while its node is down, or from the CRM's journal (:mod:`pvefleet.features.guests.ha_recoveries`).
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass
from enum import Enum, auto
from typing import TYPE_CHECKING, Any

from parsers.replication_cfg import ReplicationJob
from pvefleet.core.advice import Fix, pvefleet_step, remark, run_next
from pvefleet.core.findings.rescue import failback_command, failover_command, salvage_command
from pvefleet.core.formatting import selector_for
from pvefleet.core.task_call import TaskCall
from pvefleet.facts.agent.black_box import BLACK_BOX
from pvefleet.facts.guests.unsynced_replicas import unsynced_replicas
from pvefleet.facts.storage.local_volumes import LOCAL_VOLUMES
from pvefleet.features.guests import ha_recoveries
from pvefleet.features.guests.replicas.lost_disks import guests_without_disks
from pvefleet.features.guests.replicas.state import replication_time_of
from pvefleet.model.advice.advice_facts import with_advice_facts
from pvefleet.model.cached_per_facts import cached_per_facts
from pvefleet.model.cluster import Cluster
from pvefleet.model.copies import old_volumes
from pvefleet.model.guests import owed
from pvefleet.model.guests.guest import Guest, GuestState
from pvefleet.model.nodes.black_box import last_seen_guests
from pvefleet.model.replicas import unsalvaged
from pvefleet.model.replicas.jobs import ReplicationView, effective_target, template_vmids
from pvefleet.model.replicas.unreplicated import disable_command, displaced_guests

if TYPE_CHECKING:
    from pvefleet.engine.outcome import Outcome

READS = owed.READS | unsalvaged.READS | {LOCAL_VOLUMES, BLACK_BOX}
"""With fewer sections, fewer rescues are recognized, and unreplicated data is assumed wherever it is possible."""


class Stage(Enum):
    """The stages of a rescue, in order. A guest that is back on its node has no stage."""

    DOWN = auto()
    """The guest is on a node that is down, and HA does not recover it."""
    OFF = auto()
    """That node is confirmed down."""
    MOVED = auto()
    """The guest is on another node, and is owed a start."""
    RUNNING = auto()
    """The guest is owed no start, and its former node is not a member yet."""
    BACK = auto()
    """That node is a member again, and has or may have unreplicated data of the guest."""
    SAVED = auto()
    """A replication or migration to that node would endanger nothing."""


@dataclass(frozen=True, slots=True)
class RescuedGuest:
    """A guest of a node that has failed.

    Attributes:
        home: the node that has failed.
        node: the node that owns the guest now.
        by_failover: ``guest.failover`` or ``guest.restore`` has moved the guest, so *home* was confirmed down then.
        enabled_job: the job that would overwrite the guest's old data when *home* returns; empty if there is none.
        is_optional: HA has recovered the guest on shared storage, and the cluster is healthy without a failback.
        is_home_down: *home* is not a member yet.
    """

    vmid: int
    home: str
    node: str
    stage: Stage
    by_failover: bool = False
    enabled_job: str = ""
    is_optional: bool = False
    is_home_down: bool = True

    @property
    def is_endangered(self) -> bool:
        """Whether the return of *home* would overwrite the guest's old data."""
        return self.is_home_down and bool(self.enabled_job)


@cached_per_facts
def rescued_guests(cluster: Cluster) -> Mapping[int, RescuedGuest]:
    """Return the guests whose rescue is not complete, by VMID. Without quorum, their owners are unknown."""
    cluster = with_advice_facts(cluster)
    if not cluster.quorate_nodes:
        return {}
    view, recorded = cluster.replication, owed.owed_failbacks(cluster)
    homes = {**dict(_homes_by_job(cluster, view)), **dict(_homes_by_black_box(cluster, view)), **recorded}
    optional = {vmid: home for vmid, home in ha_recoveries.recovered_guests(cluster) if vmid not in homes}
    if homes := homes | optional:
        # These guests need a restore or a recovery from a replica, and have findings of their own.
        excluded = {*owed.held_guests(cluster).or_else(()), *guests_without_disks(cluster)}
        homes = {vmid: home for vmid, home in homes.items() if vmid not in excluded}
    found = {}
    for vmid, home in homes.items():
        stage = _stage_after_move(cluster, vmid, home, is_recorded=vmid in recorded)
        job = unsalvaged.job_to(view, vmid, home)
        enabled_job = job.id if job and not job.disabled else ""
        is_home_down = not cluster.is_quorate_member(home)
        found[vmid] = RescuedGuest(
            vmid, home, view.node_of(vmid), stage, vmid in recorded, enabled_job, vmid in optional, is_home_down
        )
    found |= {guest.vmid: guest for guest in _guests_on_dead_nodes(cluster, view)}
    return dict(sorted(found.items()))


def _dead_nodes(cluster: Cluster) -> list[str]:
    members = cluster.membership
    return [node.name for node in cluster.nodes if not (node.responded or members.seen_by(node.name))]


def _guests_on_dead_nodes(cluster: Cluster, view: ReplicationView) -> Iterator[RescuedGuest]:
    confirmed = {proof.node for proof in cluster.proofs if proof.suffices}
    for node in _dead_nodes(cluster):
        staying = _ha_guests(cluster) | template_vmids(cluster)
        stage = Stage.OFF if node in confirmed else Stage.DOWN
        for vmid in view.guests.or_else(()):
            if view.node_of(vmid) == node and vmid not in staying:
                yield RescuedGuest(vmid, node, node, stage)


def _homes_by_black_box(cluster: Cluster, view: ReplicationView) -> Iterator[tuple[int, str]]:
    """Yield each guest that was last seen on a node that is down, and is elsewhere now, with that node."""
    for node in _dead_nodes(cluster):
        yield from ((vmid, node) for vmid in last_seen_guests(cluster, node) if view.node_of(vmid) not in ("", node))


def _homes_by_job(cluster: Cluster, view: ReplicationView) -> Iterator[tuple[int, str]]:
    """Yield each guest that has arrived on its owner without a migration, with the node that it came from."""
    targets = {effective_target(view, job) for job in view.jobs if not _has_succeeded(view, job)}
    for node in (node.name for node in cluster.nodes if node.name in targets):
        for guest in displaced_guests(cluster, node):
            job = view.jobs_by_id[guest.job.id]
            # An owner outside the cluster may have lost the state of its jobs in a reinstallation.
            is_known = guest.confirmed and cluster.is_quorate_member(guest.owner)
            if is_known and not guest.new_job and _has_come_from(cluster, job, node):
                yield job.guest, node


def _has_succeeded(view: ReplicationView, job: ReplicationJob) -> bool:
    """Check that the job has replicated the guest from its present owner."""
    owner = view.owners.get(view.node_of(job.guest))
    state = owner.states.get((job.guest, job.target)) if owner and owner.states else None
    return bool(state and state.last_sync) and job.target == effective_target(view, job)


def _has_come_from(cluster: Cluster, job: ReplicationJob, node: str) -> bool:
    """Check that the guest was on *node*, to which its *job* has not succeeded yet.

    The job may instead have lost its state, or lead to a third node that has only ever had a replica.
    """
    view = cluster.replication
    others = [other for other in view.jobs_of(job.guest) if other is not job]
    if job.source == node:
        return True
    if not all(_has_succeeded(view, other) for other in others):
        return False
    if not cluster.is_quorate_member(node):
        return True
    volumes = _volumes_on(cluster, node).get(job.guest, {})
    if others and not _has_booted_since(cluster, node, [name for names in volumes.values() for name in names]):
        return False
    is_salvaged = any(name.startswith("salvage-") for name in volumes)
    return job.disabled or is_salvaged or (_were_volumes_read(cluster) and (job.guest, node) in _unsalvaged(cluster))


@cached_per_facts
def _volumes_on(cluster: Cluster, node: str) -> Mapping[int, Mapping[str, frozenset[str]]]:
    """Return the replication snapshots on *node* by VMID and volume name, including those of salvaged volumes."""
    member, found = cluster.replication.owners.get(node), dict[int, dict[str, frozenset[str]]]()
    for dataset, snapshots in ((member.replication_snapshots if member else None) or {}).items():
        name = dataset.rpartition("/")[2]
        vmid = name.partition("-disk-")[0].rpartition("-")[2]
        if vmid.isdecimal():
            found.setdefault(int(vmid), {})[name] = snapshots
    return found


def _has_booted_since(cluster: Cluster, node: str, snapshots: Collection[str]) -> bool:
    machine, newest = (
        cluster.node(node).machine.or_none,
        max((replication_time_of(name) or 0 for name in snapshots), default=0),
    )
    return machine is not None and 0 < newest < machine.clock - machine.uptime


def _stage_after_move(cluster: Cluster, vmid: int, home: str, *, is_recorded: bool) -> Stage:
    if vmid in owed.owed_starts(cluster).or_else(()):
        return Stage.MOVED
    if cluster.is_quorate_member(home):
        has_old_data = (vmid, home) in _unsalvaged(cluster) or old_volumes.old_volumes(
            cluster, vmid, home
        ).needs_salvage
        return Stage.BACK if has_old_data else Stage.SAVED
    # Without a record, a start cannot be discarded. It is therefore advised only until the node is back.
    guest = cluster.guests_by_vmid.get(vmid)
    if is_recorded or guest is None or guest.state is not GuestState.STOPPED:
        return Stage.RUNNING
    is_waiting = _may_have_been_running(cluster, guest, home) and vmid not in _ha_guests(cluster)
    return Stage.MOVED if is_waiting else Stage.RUNNING


@cached_per_facts
def _ha_guests(cluster: Cluster) -> frozenset[int]:
    resources = cluster.ha.resources.or_else({}).values()
    return frozenset(resource.vmid for resource in resources if resource.state != "ignored")


def _may_have_been_running(cluster: Cluster, guest: Guest, node: str) -> bool:
    last = _last_seen(cluster, node).get(guest.vmid)
    return not guest.is_template and (last is None or last.was_running or last.state != "stopped")


_last_seen = cached_per_facts(last_seen_guests)


def _were_volumes_read(cluster: Cluster) -> bool:
    return all(node.zfs_datasets.was_polled for node in cluster.responding_nodes)


@cached_per_facts
def _unsalvaged(cluster: Cluster) -> frozenset[tuple[int, str]]:
    """Return each guest and member node that has its unreplicated data, or whose volumes were not compared."""
    if _were_volumes_read(cluster):
        return frozenset(unsalvaged.unsalvaged_findings(cluster))
    return frozenset(unsynced_replicas(cluster))


def next_command(guests: Collection[RescuedGuest]) -> TaskCall | None:
    """Return the most urgent command for *guests*, or None if there are none.

    The jobs that the node's return would run come first, then the starts. All data is saved before the first failback.
    """
    if jobs := [guest.enabled_job for guest in guests if guest.is_endangered]:
        return disable_command(jobs)
    if moved := [guest.vmid for guest in guests if guest.stage is Stage.MOVED]:
        return start_command(moved)
    for stages, command in (
        ((Stage.DOWN, Stage.OFF), failover_command),
        ((Stage.BACK,), salvage_command),
        ((Stage.SAVED,), failback_command),
    ):
        if home := next((guest.home for guest in guests if guest.stage in stages), ""):
            return command(home)
    # Only the status knows whether the node may be powered on.
    return TaskCall("cluster.status") if guests else None


def start_command(vmids: Collection[int]) -> TaskCall:
    """Return the command that starts the guests that were moved."""
    return TaskCall("guest.start", selector_for(list(vmids)))


def moved_guests(cluster: Cluster, home: str = "") -> list[RescuedGuest]:
    """Return the rescued guests that have left the node *home*, or any failed node."""
    guests = rescued_guests(cluster).values()
    return [guest for guest in guests if guest.node != guest.home and home in ("", guest.home)]


def rescue_advice(cluster: Cluster, home: str = "") -> Fix:
    """Return the steps for the guests that have left *home*, or any failed node. The last is the next command."""
    guests = moved_guests(cluster, home)
    if not guests:
        return ()
    if any(guest.is_endangered for guest in guests):
        # Nothing may suggest that the node can be brought back yet.
        caution = remark("keep the failed node powered off until replication to it is disabled")
        return caution, *run_next(next_command(guests))
    later = []
    for node in sorted({guest.home for guest in guests if not cluster.is_quorate_member(guest.home)}):
        vmids = [guest.vmid for guest in guests if guest.home == node]
        condition = f"when {node} is back"
        if any(cluster.replication.jobs_of(vmid) or owed.left_volumes(cluster, vmid, node) for vmid in vmids):
            later.append(pvefleet_step("save its unreplicated data", salvage_command(node), condition=condition))
            later.append(pvefleet_step("then fail back the guests", failback_command(node)))
        else:
            later.append(pvefleet_step("fail back the guests", failback_command(node), condition=condition))
    return *later, *run_next(next_command(guests))


def advice_after_run(outcome: Outcome[Any], home: str = "") -> Fix:
    """Return :func:`rescue_advice` from a new poll; no steps if the run is only shown from its journal."""
    return rescue_advice(outcome.observe(READS), home) if outcome.observe else ()


def owed_a_start(cluster: Cluster, node: str, vmids: Iterable[int]) -> tuple[int, ...] | None:
    """Return the guests of the failed *node* that were running, or may have been.

    Return None if the record of owed starts is unreadable, so that a failover does not wait for it.
    """
    if not owed.recorded_starts(cluster).is_read:
        return None
    guests, held = cluster.guests_by_vmid, owed.held_guests(cluster).or_else({})
    return tuple(vmid for vmid in vmids if vmid not in held and _may_have_been_running(cluster, guests[vmid], node))
