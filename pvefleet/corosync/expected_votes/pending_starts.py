"""The guests that Proxmox VE starts by itself as soon as the remaining nodes have quorum."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence

from pvefleet.cluster.ha_model import HaModel, build_ha_model
from pvefleet.facts.cluster_facts import ClusterFacts, NodeFacts
from pvefleet.facts.guests.listing import GUESTS
from pvefleet.facts.guests.machine_states import MACHINE_STATES

_STARTED = (None, "started", "enabled")


def describe_pending_starts(facts: ClusterFacts, present: Collection[str]) -> Iterator[str]:
    """Yield the lines of a plan that name the guests that will start once the *present* nodes are quorate."""
    ha = build_ha_model(facts)
    nodes = {node.name: node for node in facts.responding_nodes if node.name in present}
    lines = [line for node in nodes.values() for line in _onboot_lines(node, ha)]
    lines += [
        f"unknown which guests will start on {name}: the node was not read" for name in present if name not in nodes
    ]
    lines += _ha_lines(ha, nodes, present)
    yield from lines or ["no guest will start by itself when quorum is restored"]


def _running(node: NodeFacts | None) -> frozenset[int]:
    processes = node[GUESTS][1].value if node else None
    return processes.vms | processes.containers if processes else frozenset()


def _onboot_lines(node: NodeFacts, ha: HaModel) -> Iterator[str]:
    states = node[MACHINE_STATES].value
    if states is None or states.waiting_guests is None:
        yield f"unknown which onboot guests will start on {node.name}: its tasks or guests could not be read"
        return
    managed = {resource.vmid for resource in (ha.resources or {}).values() if resource.state != "ignored"}
    if vmids := sorted(set(states.waiting_guests) - managed - _running(node)):
        yield f"onboot guests that will start on {node.name} as soon as it has quorum: {_all_of(vmids)}"


def _ha_lines(ha: HaModel, nodes: dict[str, NodeFacts], present: Collection[str]) -> Iterator[str]:
    if ha.resources is None:
        yield "unknown which guests HA will start: the HA resources could not be read"
        return
    if ha.manager and ha.manager.disarm:
        return
    by_node: dict[str, list[int]] = {}
    for sid, resource in ha.resources.items():
        service, owner = ha.services.get(sid), ha.owner(resource.vmid)
        if owner is None or resource.state not in _STARTED or (service and service.state == "error"):
            continue
        # A frozen resource waits for its own node, and is not recovered.
        if service and service.state == "freeze" and owner[0] not in present:
            continue
        if resource.vmid not in _running(nodes.get(owner[0])):
            by_node.setdefault(owner[0], []).append(resource.vmid)
    for name, vmids in sorted(by_node.items()):
        if name in present:
            yield f"HA will start on {name}: {_all_of(vmids)}"
        else:
            yield f"HA will fence {name} and recover its guests on a node that their rules allow: {_all_of(vmids)}"


def _all_of(vmids: Sequence[int]) -> str:
    return ", ".join(map(str, sorted(vmids)))
