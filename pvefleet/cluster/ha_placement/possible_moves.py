"""The migrations that HA may start by itself. A migration of a replicated guest runs its job, even a disabled one.

The load of the nodes is unpredictable, so every node that the rules leave to the CRM's choice counts. A recovery and
the relocation after a failed start are reactions to a further fault, and are left out.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from enum import Enum

from parsers.ha_resources_cfg import HaResource
from pvefleet.cluster.ha_model import HaModel
from pvefleet.cluster.ha_placement.node_selection import (
    NodeLoads,
    PlacementConstraints,
    PlacementRequest,
    balancing_nodes,
    candidate_nodes,
    placement_constraints,
)


class MoveCause(Enum):
    """Why a guest migrates. The value completes the clause "guest 100 may migrate to pve02"."""

    RULES = "because of HA's placement rules"
    MAINTENANCE = "because its node is in maintenance mode"
    BALANCER = "because of HA's load balancing"
    COMMAND = "because of a migration request"


@dataclass(frozen=True, slots=True)
class HaMove:
    """A possible migration of a guest to *node*. Unless it *is_due*, it waits for the node or for a start."""

    vmid: int
    node: str
    cause: MoveCause
    is_due: bool


def possible_moves(ha: HaModel) -> frozenset[HaMove]:
    """Return the migrations that HA may start now or later. HA starts none while it is disarmed."""
    if ha.manager and ha.manager.disarm:
        return frozenset()
    return moves_when_armed(ha)


def moves_when_armed(ha: HaModel) -> frozenset[HaMove]:
    """Return the migrations that an armed HA may start: now, and once all nodes are online and all resources run."""
    if not ha.resources:
        return frozenset()
    constraints = placement_constraints(ha)
    online = ha.nodes if ha.available_nodes is None else ha.available_nodes
    due = _moves(ha, constraints, online, is_due=True)
    later = _moves(ha, constraints, ha.nodes, is_due=False)
    return frozenset((*due, *later, *_queued_moves(ha, constraints)))


def _moves(ha: HaModel, constraints: PlacementConstraints, nodes: frozenset[str], *, is_due: bool) -> Iterator[HaMove]:
    in_maintenance = {node for node, state in ha.node_states.items() if state == "maintenance"}
    load = NodeLoads(nodes - in_maintenance)
    running: dict[str, tuple[HaResource, str]] = {}
    for sid, resource in (ha.resources or {}).items():
        owner = ha.owner(resource.vmid)
        if owner and owner[0] in nodes | in_maintenance and _is_managed(ha, resource, started_only=is_due):
            running[sid] = (resource, owner[0])
            load.place(sid, owner[0])
    for sid, (resource, owner_node) in running.items():
        service = ha.services.get(sid)
        home = service.maintenance_node if service else None
        request = PlacementRequest(sid, owner_node, home, _fails_back(resource, constraints), recovering=False)
        cause = MoveCause.MAINTENANCE if owner_node in in_maintenance else MoveCause.RULES
        # A resource with failback follows the resources that it is kept together with.
        mates = (running[mate][0] for mate in constraints.together_with.get(sid, ()) if mate in running)
        movers = {resource.vmid, *(mate.vmid for mate in mates if _fails_back(mate, constraints))}
        for node in candidate_nodes(request, constraints, load) - {owner_node}:
            yield from (HaMove(vmid, node, cause, is_due) for vmid in movers)
        if _is_balanced(ha, sid):
            for node in balancing_nodes(sid, constraints, load) - {owner_node}:
                yield HaMove(resource.vmid, node, MoveCause.BALANCER, is_due)


def _is_managed(ha: HaModel, resource: HaResource, *, started_only: bool) -> bool:
    if not started_only:
        return resource.state != "ignored"
    service = ha.services.get(resource.sid)
    return resource.state in (None, "enabled", "started") and not (service and service.state == "error")


def _fails_back(resource: HaResource, constraints: PlacementConstraints) -> bool:
    return constraints.failback.get(resource.sid, resource.failback is not False)


def _is_balanced(ha: HaModel, sid: str) -> bool:
    if ha.files is None:
        return False
    service = ha.services.get(sid)
    has_yet_to_start = service is None or service.state in ("stopped", "request_stop", "request_start")
    return ha.files.options.auto_rebalance or (ha.files.options.rebalance_on_start and has_yet_to_start)


def _queued_moves(ha: HaModel, constraints: PlacementConstraints) -> Iterator[HaMove]:
    """Yield the migrations in the CRM's queue, where they wait while its service is stopped."""
    queue = ha.files.commands.value if ha.files else None
    for line in queue.lines if queue else ():
        verb, *arguments = line.split() or [""]
        if verb not in ("migrate", "relocate") or len(arguments) != 2:
            continue
        sid, node = arguments
        for mover in constraints.together_with.get(sid, (sid,)):
            resource = (ha.resources or {}).get(mover)
            if resource and resource.state != "ignored":
                yield HaMove(resource.vmid, node, MoveCause.COMMAND, is_due=True)
