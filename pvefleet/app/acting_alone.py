"""A cluster as one of its nodes can change it by itself: it knows the others from its own files, and asks none."""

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
    """Return the fleet of *node* and of those that its corosync.conf lists.

    What a procedure wants of those is not met, as where nobody reaches them. *named* says whether the command is about
    this node alone, or about the cluster.
    """
    own = own_cluster(node)
    cluster, entries = own.name, sorted(own.nodes, key=lambda entry: entry.name != node.name)
    ways = {entry.name: _not_asked(entry.name, node.name) for entry in entries[1:]} | {node.name: node}

    def ways_to(some: Sequence[NodeEntry]) -> tuple[Node, ...]:
        return tuple(ways[entry.name] for entry in some)

    return Fleet(
        environment,
        cluster,
        targets=tuple(entries[:1] if named else entries),
        entries=tuple(entries),
        nodes=ways_to(entries),
        policy=Policy(),
        named=named,
        _open=ways_to,
    )


def _not_asked(name: str, by: str) -> Node:
    why = f"{name} was not contacted: this command only uses the local node, {by}"
    return SkippedNode(name, Unreachable(name, why, reason=UnreachableReason.NOT_TRIED))
