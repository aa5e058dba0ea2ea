"""The migrations that HA may start by itself. A migration of a replicated guest runs its job, even a disabled one.

The load of the nodes is unpredictable, so every node that the rules leave to the CRM's choice counts. A recovery and
the relocation after a failed start are reactions to a further fault, and are left out.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace
from enum import Enum

from parsers.ha_resources_cfg import HaResource
from pvefleet.model.ha.node_selection import (
    NodeLoads,
    PlacementConstraints,
    PlacementRequest,
    balancing_nodes,
    candidate_nodes,
    placement_constraints,
)
from pvefleet.model.ha.state import HaModel, is_wanted_by_ha


class MoveCause(Enum):
    """What makes HA migrate a guest. The value is the subject of a clause."""

    RULES = "HA's placement rules"
    MAINTENANCE = "the maintenance mode of the guest's node"
    BALANCER = "HA's load balancing"
    COMMAND = "the migration request"


@dataclass(frozen=True, slots=True)
class HaMove:
    """A possible migration of a guest to *node*. Unless it *is_due*, it waits for the node or for a start."""

    vmid: int
    node: str
    cause: MoveCause
    is_due: bool


def possible_moves(ha: HaModel) -> frozenset[HaMove]:
    """Return the migrations that HA may start now or later. HA starts none while it is disarmed."""
    if ha.known_disarm:
        return frozenset()
    return moves_when_armed(ha)


def moves_when_armed(ha: HaModel) -> frozenset[HaMove]:
    """Return the migrations that an armed HA may start: now, and once all nodes are online and all resources run."""
    if not ha.resources.or_none:
        return frozenset()
    constraints = placement_constraints(ha)
    due = _moves(ha, constraints, ha.available_nodes.or_else(ha.nodes), is_due=True)
    later = _moves(ha, constraints, ha.nodes, is_due=False)
    return frozenset((*due, *later, *_queued_moves(ha, constraints)))


def would_leave(ha: HaModel, vmid: int, node: str) -> bool:
    """Check that the HA rules would move the guest away from *node*, once all nodes are online."""
    resource = next((found for found in ha.resources.or_else({}).values() if found.vmid == vmid), None)
    if resource is None or resource.state == "ignored":
        return False
    constraints = placement_constraints(ha)
    failback = constraints.failback.get(resource.sid, resource.failback is not False)
    request = PlacementRequest(resource.sid, node, None, failback, recovering=False)
    return bool(_destinations({resource.sid: request}, constraints, NodeLoads(ha.nodes)))


def _moves(ha: HaModel, constraints: PlacementConstraints, nodes: frozenset[str], *, is_due: bool) -> Iterator[HaMove]:
    in_maintenance = {node for node, state in ha.node_states.items() if state == "maintenance"}
    load = NodeLoads(nodes - in_maintenance)
    requests, vmids = {}, {}
    for sid, resource in ha.resources.or_else({}).items():
        owner, service = ha.owner(resource.vmid), ha.services.get(sid)
        if owner is None or owner[0] not in nodes | in_maintenance:
            continue
        if _is_managed(ha, resource, started_only=is_due):
            home = service.maintenance_node if service else None
            failback = constraints.failback.get(sid, resource.failback is not False)
            requests[sid], vmids[sid] = PlacementRequest(sid, owner[0], home, failback, recovering=False), resource.vmid
        if sid in requests or (service and service.state == "error" and resource.state != "ignored"):
            load.place(sid, owner[0])
    for sid, destinations in _destinations(requests, constraints, load).items():
        cause = MoveCause.MAINTENANCE if requests[sid].node in in_maintenance else MoveCause.RULES
        yield from (HaMove(vmids[sid], node, cause, is_due) for node in destinations)
    for sid, request in requests.items():
        if _is_balanced(ha, sid):
            destinations = balancing_nodes(sid, constraints, load) - {request.node}
            yield from (HaMove(vmids[sid], node, MoveCause.BALANCER, is_due) for node in destinations)


def _destinations(
    requests: Mapping[str, PlacementRequest], constraints: PlacementConstraints, load: NodeLoads
) -> Mapping[str, frozenset[str]]:
    """Return the nodes that each resource may move to, and remove the resources that may move from *load*.

    A resource that leaves makes its node eligible for the resources that it is kept apart from, and is followed by
    those with failback that it is kept together with.
    """
    found: dict[str, frozenset[str]] = {}
    while True:
        before = dict(found)
        for sid, request in requests.items():
            nodes = candidate_nodes(replace(request, recovering=sid in before), constraints, load)
            if request.failback:
                nodes = nodes.union(*(before.get(mate, ()) for mate in constraints.together_with.get(sid, ())))
            if nodes := nodes.union(before.get(sid, ())) - {request.node}:
                found[sid] = nodes
        if found == before:
            return found
        for sid in found:
            load.place(sid)


def _is_managed(ha: HaModel, resource: HaResource, *, started_only: bool) -> bool:
    if not started_only:
        return resource.state != "ignored"
    service = ha.services.get(resource.sid)
    return is_wanted_by_ha(resource) and not (service and service.state == "error")


def _is_balanced(ha: HaModel, sid: str) -> bool:
    if ha.files is None:
        return False
    service = ha.services.get(sid)
    has_yet_to_start = service is None or service.state in ("stopped", "request_stop", "request_start")
    return ha.files.options.auto_rebalance or (ha.files.options.rebalance_on_start and has_yet_to_start)


def _queued_moves(ha: HaModel, constraints: PlacementConstraints) -> Iterator[HaMove]:
    """Yield the migrations in the CRM's queue, where they wait while its service is stopped."""
    for line in ha.command_queue.lines if ha.command_queue else ():
        verb, *arguments = line.split() or [""]
        if verb not in ("migrate", "relocate") or len(arguments) != 2:
            continue
        sid, node = arguments
        for mover in constraints.together_with.get(sid, (sid,)):
            resource = ha.resources.or_else({}).get(mover)
            if resource and resource.state != "ignored":
                yield HaMove(resource.vmid, node, MoveCause.COMMAND, is_due=True)
