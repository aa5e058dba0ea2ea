"""Plan a migration or failback: which guests can move to which node, and with which replication job."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace
from functools import partial

from pvefleet.core.advice import suggest
from pvefleet.core.errors import Refused
from pvefleet.core.finding import Finding
from pvefleet.core.program import PROGRAM
from pvefleet.core.task_call import TaskCall
from pvefleet.features.failover.decide import why_left_to_ha
from pvefleet.features.failover.decision import NotMoved
from pvefleet.features.failover.from_replica import ReplicaRecovery
from pvefleet.features.guests.listing import selected_vmids
from pvefleet.features.guests.placement.fit import Doubt, Fit
from pvefleet.features.guests.placement.storage_map import SAME_STORAGES, StorageMap
from pvefleet.features.guests.rescue import moved_guests
from pvefleet.features.guests.selector import ALL_GUESTS
from pvefleet.features.guests.steps.gates import eligible_target_nodes
from pvefleet.features.ha.crm_commands import crm_accepts_commands, resource_accepts_commands
from pvefleet.features.ha.move_request import MIGRATE, MoveRequest
from pvefleet.features.migration.destination import Destination, Migration, MigrationMode
from pvefleet.model.cached_per_facts import cached_per_facts
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests.guest import Guest, memory_mib
from pvefleet.model.verdict import first_unmet


@dataclass(frozen=True, slots=True)
class MigrationPlan:
    """The guests that migrate, that stay, and that are recovered from a replica, each sorted by VMID.

    Attributes:
        from_replicas: the guests that are recovered from a replica because their node has lost their disks.
        risks: unreplicated data on the target and doubtful replicas, whether accepted or not.
        doubts: the unread sources on which the choice of a target depends, by guest ID.
        left_behind: the staying guests for which the command must fail: the operator has named them, or it is unknown
            whether they can move.
    """

    migrations: tuple[Migration, ...]
    staying: tuple[NotMoved, ...]
    from_replicas: tuple[ReplicaRecovery, ...] = ()
    risks: tuple[Finding, ...] = ()
    doubts: Mapping[int, tuple[Doubt, ...]] = field(default_factory=dict)
    left_behind: tuple[NotMoved, ...] = ()

    def require_complete(self) -> None:
        """Raise Refused if the plan would move some guests and report success although it leaves others behind."""
        going = [migration.vmid for migration in self.migrations] + [copy.guest.vmid for copy in self.from_replicas]
        if self.left_behind and going:
            guest = self.left_behind[0]
            raise Refused(
                f"cannot migrate guest {guest.vmid}: {guest.why}; "
                f"to migrate only the other guests, pass --guests {','.join(map(str, sorted(going)))}",
                hint=suggest(TaskCall("guest.list")),
            )


@cached_per_facts
def migration_plan(
    cluster: Cluster,
    selector: str,
    to: str,
    mode: MigrationMode,
    accepted: tuple[str, ...] = (),
    *,
    with_ha: bool = False,
    storage_map: StorageMap = SAME_STORAGES,
) -> MigrationPlan:
    """Plan the migration to the node *to*, or to any other node if it is empty. Guests already on *to* are skipped.

    Args:
        accepted: the accepted risks, each as ``CODE:SUBJECT``.
        with_ha: HA may be asked to move HA guests.
    """
    inventory = cluster.guest_inventory
    if not inventory.known:
        raise Refused("the guest list could not be read on any node")
    chosen = frozenset(selected_vmids(cluster, selector))
    is_failback = mode is MigrationMode.FAILBACK
    names = (to,) if to else eligible_target_nodes(cluster)
    nodes = [Destination(cluster, name, mode, accepted, storage_map) for name in names]
    if is_failback and selector == ALL_GUESTS:
        disabled = [vmid for vmid in chosen if (job := nodes[0].job_of(vmid)) and job.disabled]
        homes = {guest.vmid: guest.home for guest in moved_guests(cluster) if guest.fails_back}
        chosen &= {vmid for vmid in (*disabled, *homes) if homes.get(vmid, to) == to}
    migrations: list[Migration] = []
    ha_targets: dict[str, str] = {}
    staying: list[NotMoved] = []
    from_copies: list[ReplicaRecovery] = []
    left_behind: list[NotMoved] = []
    doubts: dict[int, tuple[Doubt, ...]] = {}
    named = frozenset(term.strip() for term in selector.split(","))
    for guest in largest_first(
        candidate for candidate in inventory.guests if candidate.vmid in chosen and candidate.node != to
    ):
        ha_accepts = first_unmet((crm_accepts_commands, partial(resource_accepts_commands, sid=guest.sid)), cluster)
        by_ha = with_ha and ha_accepts.met
        if with_ha and not by_ha and _is_managed_by_ha(cluster, guest):
            settled = Placement(f"HA cannot migrate the guest: {ha_accepts.why}; check HA: {PROGRAM} ha.status")
        elif by_ha and (is_failback or not to):
            settled = _place_by_ha_rules(cluster, guest, nodes, ha_targets)
        else:
            settled = place_guest(guest, nodes, by_ha=by_ha)
        if isinstance(settled.result, str):
            staying.append(NotMoved(guest.vmid, guest.type, guest.known_name, settled.result))
            is_named = {str(guest.vmid), guest.name.or_none} & named or (is_failback and selector != ALL_GUESTS)
            if is_named or (settled.doubts and cluster.responding_node(guest.node)):
                left_behind.append(staying[-1])
            continue
        if relevant := _relevant_doubts(settled, guest, nodes):
            doubts[guest.vmid] = relevant
        if isinstance(settled.result, ReplicaRecovery):
            from_copies.append(settled.result)
        elif by_ha:
            migrations.append(replace(settled.result, ha=guest.sid))
            ha_targets[guest.sid] = settled.result.target
        else:
            migrations.append(settled.result)
    risks = [finding for node in nodes if to for _, finding in sorted(node.unreplicated_data.items())]
    risks += (finding for node in nodes for finding in node.replica_risks)
    return MigrationPlan(
        tuple(sorted(migrations, key=lambda migration: migration.vmid)),
        tuple(sorted(staying, key=lambda guest: guest.vmid)),
        tuple(sorted(from_copies, key=lambda recovery: recovery.guest.vmid)),
        tuple(risks),
        doubts,
        tuple(sorted(left_behind, key=lambda guest: guest.vmid)),
    )


@dataclass(frozen=True, slots=True)
class Placement:
    """How a guest moves, or why it stays.

    Attributes:
        doubts: the unread sources of the nodes that have no known obstacle. A guest that stays with doubts is not
            known to be stuck.
    """

    result: Migration | ReplicaRecovery | str
    doubts: tuple[Doubt, ...] = ()


def _is_managed_by_ha(cluster: Cluster, guest: Guest) -> bool:
    ha = cluster.ha
    return ha.resources.is_read and bool(why_left_to_ha(guest, ha)[0])


def _relevant_doubts(placement: Placement, guest: Guest, nodes: Iterable[Destination]) -> tuple[Doubt, ...]:
    """Return the doubts that matter. With a verified target, those are only about nodes with the guest's replica."""
    if not isinstance(placement.result, Migration) or placement.result.unverified:
        return placement.doubts
    involved = {guest.node, *(node.to for node in nodes if node.job_of(guest.vmid))}
    return tuple(doubt for doubt in placement.doubts if doubt.node in involved)


def open_doubts(fits: Iterable[Fit]) -> tuple[Doubt, ...]:
    """Return the doubts about those nodes that have no known obstacle."""
    return tuple(dict.fromkeys(doubt for fit in fits if not fit.obstacles for doubt in fit.doubts))


def _place_by_ha_rules(
    cluster: Cluster, guest: Guest, nodes: Iterable[Destination], planned: Mapping[str, str]
) -> Placement:
    """Place an HA guest on a node that its rules allow, given the *planned* target of other HA resources."""
    others = [node for node in nodes if node.to != guest.node]
    objections = [MoveRequest(MIGRATE, guest.sid, node.to).rejection_reason(cluster, planned) for node in others]
    allowed = [node for node, why in zip(others, objections, strict=True) if not why]
    return Placement(objections[0]) if others and not allowed else place_guest(guest, allowed, by_ha=True)


def largest_first(guests: Iterable[Guest]) -> list[Guest]:
    """Sort guests by descending memory, so that small guests fill the capacity that large ones leave."""
    return sorted(guests, key=lambda guest: -memory_mib(guest.conf) if guest.conf else 0)


def place_guest(guest: Guest, nodes: Iterable[Destination], *, by_ha: bool = False) -> Placement:
    """Place a guest on a node that has its replica, else on the node with most free memory, or say why it stays.

    A node that is known to fit is preferred to a node with an unread source. The guest's capacity is reserved on the
    chosen node. *by_ha* means that HA moves the guest.
    """
    fits = [(node, node.fit(guest, by_ha=by_ha)) for node in nodes if node.to != guest.node]
    doubts = open_doubts(fit for _, fit in fits)
    candidates = [(node, fit) for node, fit in fits if fit.may_try]
    if not candidates:
        undecided_first = sorted((fit for _, fit in fits), key=lambda fit: bool(fit.obstacles))
        return Placement(undecided_first[0].why if fits else "no other quorate node is available as a target", doubts)

    def preference(candidate: tuple[Destination, Fit]) -> tuple[bool, bool, float]:
        node, fit = candidate
        return not fit.doubts, node.job_of(guest.vmid) is not None, node.place.memory if node.place else 0.0

    best, fit = max(candidates, key=preference)
    best.reserve(guest)
    return Placement(best.continues_from_replica(guest) or best.migration(guest, unverified=bool(fit.doubts)), doubts)
