"""Where the HA manager would have its guests once nodes are gone, or rules are others: its rounds, played through.

It starts from a manager at rest: migrations that run have arrived. Nothing fails to start, and nobody gives orders.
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
    """What becomes of a guest."""

    STAYS = "stays"
    MOVES = "moves"
    """It is migrated, or shut down here and started there if it is a container."""
    RECOVERED = "recovered"
    """Its node is fenced, and it is started on another one."""
    STUCK = "stuck"
    """It would have to go, and no node may take it."""
    LEFT = "left"
    """HA does nothing for it."""


@dataclass(frozen=True, slots=True)
class Outcome:
    """What becomes of one guest under HA.

    Attributes:
        source: where it is.
        target: where it is in the end; empty where it is nowhere.
        runs: does it run then?
        why: what keeps it from where it should be.
    """

    fate: Fate
    source: str
    target: str
    runs: bool
    why: str = ""


@dataclass(slots=True)
class _Service:
    """A guest in the mind of the manager, in the manager's words for states."""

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
    """Return what becomes of every guest that the manager looks after, by its sid.

    Args:
        load: it knows the nodes that are online by then, and the guests there that are not under HA.
        drained: nodes that live, and are to run nothing.
    """
    alive = load.online | drained
    services = {one.sid: one for one in _services(view, bonds, alive)}
    _keep_stopped_in_maintenance(view, tuple(services.values()))
    for one in services.values():
        _count(one, load)
    order = [services[sid] for sid in sorted(services)]
    _come_to_rest(order, bonds, load, drained)
    # A node is fenced after a minute: what goes on elsewhere is over by then.
    for one in order:
        one.state = "recovery" if one.state == "fence" else one.state
    _come_to_rest(order, bonds, load, drained)
    return {one.sid: _outcome(one, bonds, load, drained) for one in order}


def _keep_stopped_in_maintenance(view: HaView, services: Sequence[_Service]) -> None:
    """Leave stopped guests on a node that goes off during maintenance, unless another guest has the node fenced."""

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
        while any([_next(one, bonds, load, drained) for one in order]):  # noqa: C419 - each takes its turn
            pass
        if not any([_arrived(one, load) for one in order]):  # noqa: C419
            return


def _services(view: HaView, bonds: Bonds, alive: frozenset[str]) -> Iterator[_Service]:
    for sid, resource in (view.resources or {}).items():
        known = view.services.get(sid)
        owner = view.owner(resource.vmid)
        node = known.node if known else owner[0] if owner else None
        gone = view.guests is not None and owner is None
        if resource.state == "ignored" or node is None or gone:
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
    """Take the manager's next decision about a guest; return whether that is a change."""
    if one.state not in ("started", "recovery"):
        return False
    anywhere = one.state == "recovery"
    home = one.node if one.node in drained else one.home
    target = choose(Wish(one.sid, one.node, home, one.failback, anywhere), bonds, load)
    one.stuck = target is None
    if target is None or (target == one.node and not anywhere):
        return False
    if anywhere:
        one.node, one.recovered = target, True
        one.state = "started" if one.starts else "request_stop"
    else:
        one.target, one.state = target, "migrate"
        one.home = None if home == target else home
    _count(one, load)
    return True


def _arrived(one: _Service, load: Load) -> bool:
    """Let a guest's node have done what it was told; return whether there was anything to do."""
    if one.state == "migrate":
        one.node, one.target, one.state = one.target or one.node, None, "started"
    elif one.state == "request_stop":
        one.state = "stopped"
    else:
        return False
    _count(one, load)
    return True


def _outcome(one: _Service, bonds: Bonds, load: Load, drained: frozenset[str]) -> Outcome:
    there = one.node if one.node in load.online | drained else ""
    if one.stuck:
        return Outcome(Fate.STUCK, one.source, there, one.state == "started", obstacles(one.sid, bonds, load))
    if one.node not in load.online:
        return Outcome(Fate.LEFT, one.source, there, runs=False)
    fate = Fate.RECOVERED if one.recovered else Fate.STAYS if one.node == one.source else Fate.MOVES
    return Outcome(fate, one.source, one.node, one.state == "started")
