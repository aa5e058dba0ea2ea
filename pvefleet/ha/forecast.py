"""A simulation of the CRM's cycles that predicts where HA resources end up after nodes fail or rules change.

It assumes that running migrations have completed, that every start succeeds, and that no CRM commands are issued.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from enum import StrEnum

from parsers.ha_resources_cfg import HaResource
from pvefleet.cluster.ha_view import HaView
from pvefleet.ha.node_choice import Bonds, Load, Wish, choose, obstacles

_MOST_ROUNDS = 20
_ALIVE = frozenset({"online", "maintenance"})


class Fate(StrEnum):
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
class Outcome:
    """The predicted outcome for one HA resource.

    Attributes:
        source: the current node.
        target: the final node; empty if the guest ends up on no online node.
        runs: whether the guest is running in the end.
        why: the reason why the guest cannot reach the node where it should run.
    """

    fate: Fate
    source: str
    target: str
    runs: bool
    why: str = ""


@dataclass(slots=True)
class _Service:
    """The simulated CRM's record of a resource. The states have the CRM's own names."""

    sid: str
    source: str
    node: str
    state: str
    starts: bool
    failback: bool
    home: str | None
    target: str | None = None
    recovered: bool = False
    stuck: bool = False


def forecast(view: HaView, bonds: Bonds, load: Load, *, drained: frozenset[str] = frozenset()) -> Mapping[str, Outcome]:
    """Return the predicted outcome of every resource that the CRM manages, by resource ID.

    Args:
        load: the nodes that are online in the scenario, with their non-HA guests already placed.
        drained: the nodes that stay online but must not run any guest.
    """
    alive = load.online | drained
    services = {service.sid: service for service in _services(view, bonds, alive)}
    _keep_stopped_in_maintenance(view, tuple(services.values()))
    for service in services.values():
        _count(service, load)
    order = [services[sid] for sid in sorted(services)]
    _come_to_rest(order, bonds, load, drained)
    # Fencing takes a minute, by which time the moves on other nodes have finished.
    for service in order:
        service.state = "recovery" if service.state == "fence" else service.state
    _come_to_rest(order, bonds, load, drained)
    return {service.sid: _outcome(service, bonds, load, drained) for service in order}


def _keep_stopped_in_maintenance(view: HaView, services: Sequence[_Service]) -> None:
    """Leave stopped guests on a node that goes down in maintenance, unless another guest causes it to be fenced."""

    def is_stopped(service: _Service) -> bool:
        known = view.services.get(service.sid)
        return not service.starts and known is not None and known.state == "stopped"

    lost = [service for service in services if service.state == "fence"]
    fenced = {service.node for service in lost if not is_stopped(service)}
    for service in lost:
        if service.node not in fenced and view.node_states.get(service.node) == "maintenance":
            service.state = "stopped"


def _come_to_rest(order: Sequence[_Service], bonds: Bonds, load: Load, drained: frozenset[str]) -> None:
    for _ in range(_MOST_ROUNDS):
        while any([_next(service, bonds, load, drained) for service in order]):  # noqa: C419 - must not short-circuit
            pass
        if not any([_arrived(service, load) for service in order]):  # noqa: C419
            return


def _services(view: HaView, bonds: Bonds, alive: frozenset[str]) -> Iterator[_Service]:
    for sid, resource in (view.resources or {}).items():
        known = view.services.get(sid)
        owner = view.owner(resource.vmid)
        node = known.node if known else owner[0] if owner else None
        deleted = view.guests is not None and owner is None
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
            state=_at_rest(state, resource, node in alive),
            starts=resource.state in (None, "enabled", "started"),
            failback=bonds.failback.get(sid, resource.failback is not False),
            home=known.maintenance_node if known else None,
        )


def _at_rest(state: str, resource: HaResource, alive: bool) -> str:
    if resource.state == "disabled" and state != "freeze":
        return "stopped"
    if state in ("error", "freeze"):
        return state
    if state == "recovery":
        return state
    if not alive or state == "fence":
        return "fence"
    return "stopped" if resource.state == "stopped" else "started"


def _count(one: _Service, load: Load) -> None:
    load.put(one.sid, *(() if one.state == "stopped" else (one.node, one.target)))


def _next(one: _Service, bonds: Bonds, load: Load, drained: frozenset[str]) -> bool:
    """Simulate the CRM's next decision about a resource. Return whether its state changed."""
    if one.state not in ("started", "recovery"):
        return False
    recovering = one.state == "recovery"
    home = one.node if one.node in drained else one.home
    target = choose(Wish(one.sid, one.node, home, one.failback, recovering), bonds, load)
    one.stuck = target is None
    if target is None or (target == one.node and not recovering):
        return False
    if recovering:
        one.node, one.recovered = target, True
        one.state = "started" if one.starts else "request_stop"
    else:
        one.target, one.state = target, "migrate"
        one.home = None if home == target else home
    _count(one, load)
    return True


def _arrived(one: _Service, load: Load) -> bool:
    """Simulate the LRM completing a pending migration or stop. Return whether one was pending."""
    if one.state == "migrate":
        one.node, one.target, one.state = one.target or one.node, None, "started"
    elif one.state == "request_stop":
        one.state = "stopped"
    else:
        return False
    _count(one, load)
    return True


def _outcome(one: _Service, bonds: Bonds, load: Load, drained: frozenset[str]) -> Outcome:
    final_node = one.node if one.node in load.online | drained else ""
    if one.stuck:
        return Outcome(Fate.STUCK, one.source, final_node, one.state == "started", obstacles(one.sid, bonds, load))
    if one.node not in load.online:
        return Outcome(Fate.LEFT, one.source, final_node, runs=False)
    fate = Fate.RECOVERED if one.recovered else Fate.STAYS if one.node == one.source else Fate.MOVES
    return Outcome(fate, one.source, one.node, one.state == "started")
