"""How far the rescue of each guest of a failed node has come, and which command comes next.

A guest has left a node only if something shows that: the record of the intended state (:mod:`.model.guests.owed`), the
black box or replication.cfg while the node is down, the CRM's journal (:mod:`.guests.ha_recoveries`), or disks there
that the guest has written to. All are in the cluster, so the stage is the same on every workstation.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Mapping
from dataclasses import dataclass
from enum import Enum, auto
from typing import TYPE_CHECKING, Any

from pvefleet.core.advice import Fix, pvefleet_step, remark, run_next
from pvefleet.core.findings.rescue import failback_command, failover_command, salvage_command
from pvefleet.core.formatting import selector_for
from pvefleet.core.task_call import TaskCall
from pvefleet.facts.agent.black_box import BLACK_BOX
from pvefleet.facts.guests.unsynced_replicas import unsynced_replicas
from pvefleet.facts.pve.ha import HA_RECOVERIES
from pvefleet.facts.section import Reads
from pvefleet.facts.storage.local_volumes import LOCAL_VOLUMES
from pvefleet.features.guests import ha_recoveries
from pvefleet.features.guests.replicas.lost_disks import guests_without_disks
from pvefleet.model.advice.advice_facts import with_advice_facts
from pvefleet.model.cached_per_facts import cached_per_facts
from pvefleet.model.cluster import Cluster
from pvefleet.model.copies import old_volumes
from pvefleet.model.copies.copy import CopyKind
from pvefleet.model.copies.listing import spare_copies
from pvefleet.model.guests import owed
from pvefleet.model.guests.guest import Guest, GuestState
from pvefleet.model.ha.possible_moves import would_leave
from pvefleet.model.nodes.black_box import last_seen_guests
from pvefleet.model.replicas import unsalvaged
from pvefleet.model.replicas.jobs import ReplicationView, effective_target, template_vmids
from pvefleet.model.replicas.unreplicated import disable_command, displaced_guests, is_down

if TYPE_CHECKING:
    from pvefleet.engine.outcome import Outcome

READS = owed.READS | unsalvaged.READS | {LOCAL_VOLUMES, BLACK_BOX, HA_RECOVERIES}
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
        fails_back: False if the guest came to *home* because of an earlier failure, or has migrated since.
    """

    vmid: int
    home: str
    node: str
    stage: Stage
    by_failover: bool = False
    enabled_job: str = ""
    is_optional: bool = False
    is_home_down: bool = True
    fails_back: bool = True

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
    recovered = dict(ha_recoveries.recovered_guests(cluster))
    dead = _dead_nodes(cluster)
    by_source = {vmid: node for vmid, node in _homes_by_job_source(view) if node in dead}
    homes = by_source | dict(homes_by_disks(cluster)) | recovered | dict(_homes_by_black_box(cluster, view))
    homes.update(recorded)
    if homes:
        # These guests need a restore or a recovery from a replica, and have findings of their own.
        holds = owed.held_guests(cluster).or_else({})
        excluded = {vmid for vmid, hold in holds.items() if not (hold.released and vmid in recorded)}
        excluded.update(guests_without_disks(cluster))
        homes = {vmid: home for vmid, home in homes.items() if vmid not in excluded}
    optional = {vmid for vmid in recovered if vmid not in recorded and not view.jobs_of(vmid)}
    found = {
        vmid: _moved_guest(cluster, vmid, home, is_recorded=vmid in recorded, is_optional=vmid in optional)
        for vmid, home in homes.items()
    }
    found = {vmid: guest for vmid, guest in found.items() if not _is_placed_by_ha(cluster, guest)}
    found |= {guest.vmid: guest for guest in _guests_on_dead_nodes(cluster, view)}
    return dict(sorted(found.items()))


def _is_placed_by_ha(cluster: Cluster, guest: RescuedGuest) -> bool:
    """Check that only the failback is left, and that HA is moving the guest or would move it off its home again."""
    if guest.stage is not Stage.SAVED:
        return False
    states = (service.state for sid, service in cluster.ha.services.items() if sid.endswith(f":{guest.vmid}"))
    return any(state in ("migrate", "relocate") for state in states) or would_leave(cluster.ha, guest.vmid, guest.home)


def _moved_guest(
    cluster: Cluster, vmid: int, home: str, *, is_recorded: bool = False, is_optional: bool = False
) -> RescuedGuest:
    stage, view = _stage_after_move(cluster, vmid, home, is_recorded=is_recorded), cluster.replication
    job, is_home_down = unsalvaged.job_to(view, vmid, home), not cluster.is_quorate_member(home)
    enabled_job = job.id if job and not job.disabled else ""
    return RescuedGuest(vmid, home, view.node_of(vmid), stage, is_recorded, enabled_job, is_optional, is_home_down)


def guests_moved_by_hand(cluster: Cluster) -> Iterator[RescuedGuest]:
    """Yield the guests that seem to have been moved off a failed node by hand, as the printed runbook says.

    Only their jobs suggest that, so this is for a runbook whose operator has named the node, and not for a report.
    """
    cluster = with_advice_facts(cluster)
    excluded = {*rescued_guests(cluster), *owed.held_guests(cluster).or_else(()), *guests_without_disks(cluster)}
    for node in (node.name for node in cluster.nodes if not cluster.is_quorate_member(node.name)):
        for guest in displaced_guests(cluster, node):
            is_known = guest.confirmed and cluster.is_quorate_member(guest.owner)
            if is_known and not guest.new_job and guest.job.guest not in excluded:
                yield _moved_guest(cluster, guest.job.guest, node)


@cached_per_facts
def _left_without_failback(cluster: Cluster) -> tuple[RescuedGuest, ...]:
    """Return each guest with each failed node that it does not fail back to, while that is down or has its disks."""
    cluster, found = with_advice_facts(cluster), []
    for vmid, node in owed.departures(cluster) if cluster.quorate_nodes else ():
        entry, name = owed.recorded_entry(cluster, vmid), cluster.names.in_cluster(node)
        owner = cluster.reported_owner(vmid)
        if entry is None or owed.owed_failbacks(cluster).get(vmid) == node or not cluster.is_quorate_member(owner):
            continue
        if cluster.is_quorate_member(node) and _has_old_data(cluster, vmid, node):
            found.append(RescuedGuest(vmid, node, owner, Stage.BACK, True, is_home_down=False, fails_back=False))
        elif not cluster.is_quorate_member(node) and name == entry.failed_node != entry.home:
            found.append(RescuedGuest(vmid, node, owner, Stage.RUNNING, True, fails_back=False))
    return tuple(found)


def _dead_nodes(cluster: Cluster) -> list[str]:
    return [node.name for node in cluster.nodes if is_down(cluster, node.name)]


def _guests_on_dead_nodes(cluster: Cluster, view: ReplicationView) -> Iterator[RescuedGuest]:
    confirmed = {proof.node for proof in cluster.proofs if proof.suffices}
    for node in _dead_nodes(cluster):
        staying = ha_guests(cluster) | template_vmids(cluster)
        stage = Stage.OFF if node in confirmed else Stage.DOWN
        for vmid in view.guests.or_else(()):
            if view.node_of(vmid) == node and vmid not in staying:
                yield RescuedGuest(vmid, node, node, stage)


def _homes_by_black_box(cluster: Cluster, view: ReplicationView) -> Iterator[tuple[int, str]]:
    """Yield each guest that was last seen on a node that is down, and is elsewhere now, with that node."""
    for node in _dead_nodes(cluster):
        yield from ((vmid, node) for vmid in last_seen_guests(cluster, node) if view.node_of(vmid) not in ("", node))


def _homes_by_job_source(view: ReplicationView) -> Iterator[tuple[int, str]]:
    """Yield each guest that is on the target of its job, with the node that replication.cfg records as its owner."""
    return ((job.guest, job.source) for job in view.jobs if job.source and effective_target(view, job) == job.source)


def homes_by_disks(cluster: Cluster) -> Iterator[tuple[int, str]]:
    """Yield each guest with a member that has disks on which it has run, unless the record explains them."""
    for vmid, node in _unsalvaged(cluster) if _were_volumes_read(cluster) else ():
        copies = () if (vmid, node) in owed.departures(cluster) else spare_copies(cluster, vmid)
        if any((copy.node, copy.kind) == (node, CopyKind.FORMER_OWNER) for copy in copies):
            yield vmid, node


def _has_old_data(cluster: Cluster, vmid: int, node: str) -> bool:
    return (vmid, node) in _unsalvaged(cluster) or old_volumes.old_volumes(cluster, vmid, node).needs_salvage


def _stage_after_move(cluster: Cluster, vmid: int, home: str, *, is_recorded: bool) -> Stage:
    if vmid in owed.owed_starts(cluster).or_else(()):
        return Stage.MOVED
    if cluster.is_quorate_member(home):
        return Stage.BACK if _has_old_data(cluster, vmid, home) else Stage.SAVED
    # Without a record, a start cannot be discarded. It is therefore advised only until the node is back.
    guest = cluster.guests_by_vmid.get(vmid)
    if is_recorded or guest is None or guest.state is not GuestState.STOPPED:
        return Stage.RUNNING
    is_waiting = _may_have_been_running(cluster, guest, home) and vmid not in ha_guests(cluster)
    return Stage.MOVED if is_waiting else Stage.RUNNING


@cached_per_facts
def ha_guests(cluster: Cluster) -> frozenset[int]:
    """Return the guests that are known to be HA resources, unless HA ignores them."""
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
    guests = (*rescued_guests(cluster).values(), *_left_without_failback(cluster))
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
        text = "fail back the guests"
        if any(cluster.replication.jobs_of(vmid) or owed.left_volumes(cluster, vmid, node) for vmid in vmids):
            later.append(pvefleet_step("save its unreplicated data", salvage_command(node), condition=condition))
            text, condition = f"then {text}", ""
        if any(guest.fails_back for guest in guests if guest.home == node):
            later.append(pvefleet_step(text, failback_command(node), condition=condition))
    return *later, *run_next(next_command(guests))


def advice_after_run(outcome: Outcome[Any], home: str = "") -> Fix:
    """Return :func:`rescue_advice` from a new poll; no steps if the run is only shown from its journal."""
    return rescue_advice(outcome.observe(READS), home) if outcome.observe else ()


def rescue_command(
    observe: Callable[[Reads], Cluster], nodes: Collection[str], down: Collection[str]
) -> TaskCall | None:
    """Return the next command for the guests of the run's *nodes*, or None if none is being rescued.

    A failover is advised only from the nodes that are confirmed *down*. The run may have shut another down on purpose.
    """
    guests = rescued_guests(observe(READS)).values()
    return next_command([guest for guest in guests if guest.home in (down if guest.node == guest.home else nodes)])
