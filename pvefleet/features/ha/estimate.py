"""Estimates from a cluster's facts of where the CRM would place guests, and whether those moves would work."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace

from pvefleet.core.finding import Finding
from pvefleet.core.findings.ha import RULE_MOVES_GUEST_TO_UNFIT_NODE
from pvefleet.engine.reports.runs import GuestMove
from pvefleet.features.guests.needs import MIB
from pvefleet.features.guests.placement.fit import Fit, doubt_findings
from pvefleet.features.guests.placement.node_fit import can_migrate, can_recover
from pvefleet.features.ha.forecast import OutcomeKind, PredictedOutcome, simulate_crm
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests.guest import Guest, GuestState, memory_mib
from pvefleet.model.ha.node_selection import Capacity, NodeLoads, placement_constraints
from pvefleet.model.ha.state import HaModel
from pvefleet.model.nodes.releases import CRM_COUNTS_ALL_GUESTS_SINCE, release_of

BASIC, STATIC = "basic", "static"


@dataclass(frozen=True, slots=True)
class Estimate:
    """The predicted outcome of each HA resource, by resource ID.

    Attributes:
        simulated_scheduler: the scheduler that the estimate simulated: ``basic`` or ``static``.
        configured_scheduler: the scheduler that the CRM is configured to use.
    """

    outcomes: Mapping[str, PredictedOutcome]
    simulated_scheduler: str
    configured_scheduler: str


def estimate_placement(
    cluster: Cluster, view: HaModel, *, lost: frozenset[str] = frozenset(), drained: frozenset[str] = frozenset()
) -> Estimate:
    """Predict the outcome of every HA resource if the nodes in *lost* fail and the nodes in *drained* are drained.

    Args:
        view: the current HA model, or one with changed rules.
    """
    online = view.available_nodes.or_else(frozenset()) - lost - drained
    in_maintenance = frozenset(node for node, state in view.node_states.items() if state == "maintenance")
    scheduler = view.files.options.scheduling if view.files else BASIC
    node_sizes = _node_sizes(cluster, online) if scheduler == STATIC else None
    guests = {guest.sid: guest for guest in cluster.guests}
    load = NodeLoads(
        online, node_sizes, {sid: guest_size(guest) for sid, guest in guests.items()} if node_sizes else None
    )
    if release_of(cluster, view.master or "") >= CRM_COUNTS_ALL_GUESTS_SINCE:
        for sid, guest in guests.items():
            if guest.state is GuestState.RUNNING and sid not in view.services:
                load.place(sid, guest.node)
    outcomes = simulate_crm(view, placement_constraints(view), load, drained=(drained | in_maintenance) - lost)
    return Estimate(outcomes, STATIC if node_sizes else BASIC, scheduler)


def _node_sizes(cluster: Cluster, online: frozenset[str]) -> Mapping[str, Capacity] | None:
    """Return the size of each of these nodes, or None if one is unknown. The CRM compares all nodes or none by size."""
    hardware = cluster.answers(lambda node: node.hardware)
    sizes = {name: Capacity(host.cpus, host.memory) for name, host in hardware.items() if name in online}
    return sizes if sizes.keys() == online else None


def guest_size(guest: Guest) -> Capacity:
    """Return the maximum CPUs and memory that the guest's configuration allows."""
    conf = guest.conf
    if conf is None:
        return Capacity(1, 512 * MIB)
    memory = memory_mib(conf) * MIB
    if guest.type == "lxc":
        return Capacity(_number(conf.get("cpulimit")) or _number(conf.get("cores")), memory)
    cores = (_number(conf.get("sockets")) or 1) * (_number(conf.get("cores")) or 1)
    return Capacity(_number(conf.get("vcpus")) or cores, memory)


def _number(text: str | None) -> float:
    try:
        return float(text or 0)
    except ValueError:
        return 0.0


def check_target_fit(cluster: Cluster, guest: Guest, outcome: PredictedOutcome) -> Fit:
    """Check that the guest can move to and run on the node that HA chooses. HA itself does not check that."""
    if outcome.kind is OutcomeKind.RECOVERED:
        return can_recover(cluster, guest, outcome.target, starts=outcome.runs)
    if outcome.kind is OutcomeKind.MOVES and outcome.target != guest.node:
        return can_migrate(cluster, guest, outcome.target, by_ha=True, runs=outcome.runs)
    return Fit()


def outcome_of_failed_move(guest: Guest, outcome: PredictedOutcome, fit: Fit) -> PredictedOutcome:
    """Return the outcome for a guest whose move or recovery fails. Only a VM keeps running on its old node."""
    if outcome.kind is OutcomeKind.RECOVERED:
        return PredictedOutcome(OutcomeKind.STUCK, outcome.source, "", runs=False, reason=fit.all_obstacles)
    keeps_running = guest.type == "qemu" and outcome.runs
    reason = fit.all_obstacles + ("" if guest.type == "qemu" else "; HA shuts the container down before each attempt")
    return replace(outcome, kind=OutcomeKind.STUCK, target=outcome.source, runs=keeps_running, reason=reason)


def predicted_moves(cluster: Cluster, before: HaModel, after: HaModel) -> tuple[GuestMove, ...]:
    """Return the guests that HA would move, or fail to move, if its rules changed from *before* to *after*."""
    guest_moves = []
    for guest, planned, estimated in _changed_outcomes(cluster, before, after):
        fit = check_target_fit(cluster, guest, planned)
        outcome = outcome_of_failed_move(guest, planned, fit) if fit.obstacles else planned
        guest_moves.append(
            GuestMove(
                guest=guest.vmid,
                name=guest.known_name,
                source=outcome.source,
                target=outcome.target if outcome.kind is OutcomeKind.MOVES else "",
                copy_age=None,
                lost=0,
                starts=outcome.runs,
                why=outcome.reason or fit.why or _move_note(guest, estimated),
                rejected=(),
            )
        )
    return tuple(sorted(guest_moves, key=lambda move: move.guest))


def move_findings(cluster: Cluster, before: HaModel, after: HaModel) -> Iterator[Finding]:
    """Yield findings for the moves after a change of rules or groups that would fail or could not be checked."""
    doubts = {}
    for guest, outcome, _ in _changed_outcomes(cluster, before, after):
        fit = check_target_fit(cluster, guest, outcome)
        if fit.obstacles:
            message = f"HA would try to move {guest.sid} to {outcome.target}, which fails: {fit.why}"
            yield RULE_MOVES_GUEST_TO_UNFIT_NODE.finding(guest.sid, message, [other.why for other in fit.obstacles[1:]])
        else:
            doubts[guest.vmid] = fit.doubts
    yield from doubt_findings(doubts)


def _changed_outcomes(
    cluster: Cluster, before: HaModel, after: HaModel
) -> Iterator[tuple[Guest, PredictedOutcome, Estimate]]:
    """Yield the guests that HA would move, or find no node for, because of the change."""
    if not before.has_active_master or not before.available_nodes.is_read or before.known_disarm:
        return
    current, changed = estimate_placement(cluster, before), estimate_placement(cluster, after)
    guests = {guest.sid: guest for guest in cluster.guests}
    for sid, outcome in changed.outcomes.items():
        if (
            sid in guests
            and outcome != current.outcomes.get(sid)
            and outcome.kind in (OutcomeKind.MOVES, OutcomeKind.STUCK)
        ):
            yield guests[sid], outcome, changed


def _move_note(guest: Guest, estimated: Estimate) -> str:
    if guest.type == "lxc":
        return "HA shuts the container down and starts it on the target node"
    return (
        ""
        if estimated.simulated_scheduler == estimated.configured_scheduler
        else f"the target may differ: HA uses the {estimated.configured_scheduler} scheduler"
    )
