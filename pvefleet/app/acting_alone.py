"""The fleet of a node that makes a change by itself: it knows the other nodes from corosync.conf but contacts none."""

from __future__ import annotations

from collections.abc import Sequence

from pvefleet.app.node_inventory import own_cluster
from pvefleet.core.errors import Unreachable, UnreachableReason
from pvefleet.core.inventory import NodeEntry, Policy
from pvefleet.core.node import Node
from pvefleet.fleet.environment import Environment
from pvefleet.fleet.fleet import Fleet
from pvefleet.fleet.skipped_node import SkippedNode


def acting_alone(environment: Environment, node: Node, *, named: bool) -> Fleet:
    """Return a fleet of *node* and the other nodes in its corosync.conf.

    The other nodes count as unreachable, so a gate that depends on them is not met. The target is *node* alone if
    *named* is true, otherwise the whole cluster.
    """
    local_cluster = own_cluster(node)
    cluster, entries = local_cluster.name, sorted(local_cluster.nodes, key=lambda entry: entry.name != node.name)
    connections = {entry.name: _not_asked(entry.name, node.name) for entry in entries[1:]} | {node.name: node}

    def open_nodes(selected: Sequence[NodeEntry]) -> tuple[Node, ...]:
        return tuple(connections[entry.name] for entry in selected)

    return Fleet(
        environment,
        cluster,
        targets=tuple(entries[:1] if named else entries),
        entries=tuple(entries),
        nodes=open_nodes(entries),
        policy=Policy(),
        named=named,
        _open=open_nodes,
    )


def _not_asked(name: str, by: str) -> Node:
    message = f"{name} was not contacted: this command only uses the local node, {by}"
    return SkippedNode(name, Unreachable(name, message, reason=UnreachableReason.NOT_TRIED))
