"""A simulation of the CRM's cycles that predicts where HA resources end up after nodes fail or rules change.

It assumes that running migrations have completed, that every start succeeds, and that no CRM commands are issued.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from enum import StrEnum

from parsers.ha_resources_cfg import HaResource
from pvefleet.model.ha.node_selection import (
    NodeLoads,
    PlacementConstraints,
    PlacementRequest,
    select_node,
    why_no_node_is_eligible,
)
from pvefleet.model.ha.state import HaModel, is_wanted_by_ha

_MAX_ROUNDS = 20


class OutcomeKind(StrEnum):
    """The kind of outcome that is predicted for a guest."""

    STAYS = "stays"
    MOVES = "moves"
    """A VM is migrated; a container is shut down and started on the target node."""
    RECOVERED = "recovered"
    """The guest's node is fenced, and the guest is started on another node."""
    STUCK = "stuck"
    """The guest would have to move, but no node is eligible."""
    LEFT = "left"
    """HA takes no action for the guest."""


@dataclass(frozen=True, slots=True)
class PredictedOutcome:
    """The predicted outcome for one HA resource.

    Attributes:
        source: the current node.
        target: the final node; empty if the guest ends up on no online node.
        runs: whether the guest is running in the end.
        reason: the reason why the guest cannot reach the node where it should run.
    """

    kind: OutcomeKind
    source: str
    target: str
    runs: bool
    reason: str = ""


@dataclass(slots=True)
class _Service:
    """The simulated CRM's record of a resource. The states have the CRM's own names."""

    sid: str
    source: str
    node: str
    state: str
    starts: bool
    failback: bool
    maintenance_node: str | None
    target: str | None = None
    recovered: bool = False
    stuck: bool = False


def simulate_crm(
    view: HaModel, constraints: PlacementConstraints, load: NodeLoads, *, drained: frozenset[str] = frozenset()
) -> Mapping[str, PredictedOutcome]:
    """Return the predicted outcome of every resource that the CRM manages, by resource ID.

    Args:
        load: the nodes that are online in the scenario, with their non-HA guests already placed.
        drained: the nodes that stay online but must not run any guest.
    """
    alive = load.online | drained
    services = {service.sid: service for service in _initial_services(view, constraints, alive)}
    _keep_stopped_in_maintenance(view, tuple(services.values()))
    for service in services.values():
        _update_load(service, load)
    order = [services[sid] for sid in sorted(services)]
    _run_until_stable(order, constraints, load, drained)
    # Fencing takes a minute, by which time the moves on other nodes have finished.
    for service in order:
        service.state = "recovery" if service.state == "fence" else service.state
    _run_until_stable(order, constraints, load, drained)
    return {service.sid: _outcome(service, constraints, load, drained) for service in order}


def _keep_stopped_in_maintenance(view: HaModel, services: Sequence[_Service]) -> None:
    """Leave stopped guests on a node that goes down in maintenance, unless another guest causes it to be fenced."""

    def is_stopped(service: _Service) -> bool:
        known = view.services.get(service.sid)
        return not service.starts and known is not None and known.state == "stopped"

    lost = [service for service in services if service.state == "fence"]
    fenced = {service.node for service in lost if not is_stopped(service)}
    for service in lost:
        if service.node not in fenced and view.node_states.get(service.node) == "maintenance":
            service.state = "stopped"


def _run_until_stable(
    order: Sequence[_Service], constraints: PlacementConstraints, load: NodeLoads, drained: frozenset[str]
) -> None:
    for _ in range(_MAX_ROUNDS):
        while any([_decide_next_state(service, constraints, load, drained) for service in order]):  # noqa: C419 - must not short-circuit
            pass
        if not any([_complete_pending_action(service, load) for service in order]):  # noqa: C419
            return


def _initial_services(view: HaModel, constraints: PlacementConstraints, alive: frozenset[str]) -> Iterator[_Service]:
    for sid, resource in view.resources.or_else({}).items():
        known = view.services.get(sid)
        owner = view.owner(resource.vmid)
        node = known.node if known else owner[0] if owner else None
        deleted = view.guests.is_read and owner is None
        if resource.state == "ignored" or node is None or deleted:
            continue
        state = known.state if known else "request_start"
        if (
            state in ("migrate", "relocate", "request_start_balance")
            and known
            and known.target in alive
            and node in alive
        ):
            node = known.target or node
        yield _Service(
            sid=sid,
            source=node,
            node=node,
            state=_initial_state(state, resource, node in alive),
            starts=is_wanted_by_ha(resource),
            failback=constraints.failback.get(sid, resource.failback is not False),
            maintenance_node=known.maintenance_node if known else None,
        )


def _initial_state(state: str, resource: HaResource, alive: bool) -> str:
    if resource.state == "disabled" and state != "freeze":
        return "stopped"
    if state in ("error", "freeze", "recovery"):
        return state
    if not alive or state == "fence":
        return "fence"
    return "stopped" if resource.state == "stopped" else "started"


def _update_load(service: _Service, load: NodeLoads) -> None:
    load.place(service.sid, *(() if service.state == "stopped" else (service.node, service.target)))


def _decide_next_state(
    service: _Service, constraints: PlacementConstraints, load: NodeLoads, drained: frozenset[str]
) -> bool:
    """Simulate the CRM's next decision about a resource. Return whether its state changed."""
    if service.state not in ("started", "recovery"):
        return False
    recovering = service.state == "recovery"
    home = service.node if service.node in drained else service.maintenance_node
    target = select_node(
        PlacementRequest(service.sid, service.node, home, service.failback, recovering), constraints, load
    )
    service.stuck = target is None
    if target is None or (target == service.node and not recovering):
        return False
    if recovering:
        service.node, service.recovered = target, True
        service.state = "started" if service.starts else "request_stop"
    else:
        service.target, service.state = target, "migrate"
        service.maintenance_node = None if home == target else home
    _update_load(service, load)
    return True


def _complete_pending_action(service: _Service, load: NodeLoads) -> bool:
    """Simulate the LRM completing a pending migration or stop. Return whether one was pending."""
    if service.state == "migrate":
        service.node, service.target, service.state = service.target or service.node, None, "started"
    elif service.state == "request_stop":
        service.state = "stopped"
    else:
        return False
    _update_load(service, load)
    return True


def _outcome(
    service: _Service, constraints: PlacementConstraints, load: NodeLoads, drained: frozenset[str]
) -> PredictedOutcome:
    final_node = service.node if service.node in load.online | drained else ""
    if service.stuck:
        return PredictedOutcome(
            OutcomeKind.STUCK,
            service.source,
            final_node,
            service.state == "started",
            why_no_node_is_eligible(service.sid, constraints, load),
        )
    if service.node not in load.online:
        return PredictedOutcome(OutcomeKind.LEFT, service.source, final_node, runs=False)
    fate = OutcomeKind.STAYS if service.node == service.source else OutcomeKind.MOVES
    if service.recovered:
        fate = OutcomeKind.RECOVERED
    return PredictedOutcome(fate, service.source, service.node, service.state == "started")
