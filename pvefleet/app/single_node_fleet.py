"""The fleet of a node that makes a change by itself: it knows the other nodes from corosync.conf but contacts none."""

from __future__ import annotations

from collections.abc import Sequence

from pvefleet.app.node_inventory import read_local_cluster
from pvefleet.core.errors import Unreachable, UnreachableReason
from pvefleet.core.inventory import NodeEntry, Policy
from pvefleet.core.node import Node
from pvefleet.fleet.environment import Environment
from pvefleet.fleet.fleet import Fleet
from pvefleet.fleet.skipped_node import SkippedNode


def single_node_fleet(environment: Environment, node: Node, *, named: bool) -> Fleet:
    """Return a fleet of *node* and the other nodes in its corosync.conf.

    The other nodes count as unreachable, so a gate that depends on them is not met. The target is *node* alone if
    *named* is true, otherwise the whole cluster.
    """
    local_cluster = read_local_cluster(node)
    cluster, entries = local_cluster.name, sorted(local_cluster.nodes, key=lambda entry: entry.name != node.name)
    connections = {entry.name: _uncontacted_node(entry.name, node.name) for entry in entries[1:]} | {node.name: node}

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


def _uncontacted_node(name: str, local_name: str) -> Node:
    message = f"{name} was not contacted: this command only uses the local node, {local_name}"
    return SkippedNode(name, Unreachable(name, message, reason=UnreachableReason.NOT_TRIED))
