"""Skip nodes that were removed during a run or are down throughout it, so that polls do not wait for them."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace

from pvefleet.cli.fleet import Fleet
from pvefleet.core.errors import NodeError, NodeUnfit, Unreachable, UnreachableReason
from pvefleet.core.node import CommandResult, Node
from pvefleet.model.cluster import Cluster
from pvefleet.model.membership import is_in_nodelist


@dataclass(frozen=True, slots=True)
class SkippedNode:
    """A node that is no longer contacted. Every command fails immediately with the node's last error."""

    name: str
    error: NodeError
    via: str = ""

    def run(self, argv: tuple[str, ...], *, timeout: float, stdin: bytes = b"") -> CommandResult:  # noqa: ARG002
        """Raise the stored error."""
        raise self.error.with_traceback(None)

    def close(self) -> None:
        """Do nothing, because there is no connection."""


def unlisted_node(name: str) -> Node:
    """Return a placeholder for a node that is not in hosts.toml and therefore has no address."""
    return SkippedNode(name, _not_tried(name, f"hosts.toml does not list {name}"))


def unresponsive_node(name: str, reason: str) -> Node:
    """Return a placeholder for a node that did not respond, so that it is not waited for again."""
    return SkippedNode(name, Unreachable(name, reason, reason=UnreachableReason.TIMEOUT))


def restrict_to_polled_nodes(fleet: Fleet, cluster: Cluster) -> Fleet:
    """Return *fleet* restricted to the nodes that *cluster* covers."""
    names = {node.name for node in cluster.nodes}
    return replace(
        fleet,
        entries=tuple(entry for entry in fleet.entries if entry.name in names),
        nodes=tuple(node for node in fleet.nodes if node.name in names),
    )


def skip_removed_nodes(fleet: Fleet, departing: Sequence[str], cluster: Cluster) -> Fleet:
    """Return *fleet* with those of the *departing* nodes skipped that a run has already removed from the cluster.

    The facts are from the latest poll. A node counts as removed if it is unresponsive and not in the nodelist.
    """
    return skip_unresponsive_nodes(fleet, [name for name in departing if not is_in_nodelist(cluster, name)], cluster)


def skip_unresponsive_nodes(fleet: Fleet, names: Sequence[str], cluster: Cluster) -> Fleet:
    """Return *fleet* with those of the nodes in *names* skipped that could not be read in the latest poll."""
    return _skipping(fleet, {node.name: node.error for node in cluster.nodes if node.name in names and node.error})


def skip_unfit_node(fleet: Fleet, unfit: NodeUnfit) -> Fleet:
    """Return *fleet* with the node skipped that the error *unfit* refers to."""
    return _skipping(fleet, {unfit.node: _not_tried(unfit.node, f"{unfit.node} was skipped: {unfit.message}")})


def skip_direct_logins(fleet: Fleet, names: Sequence[str]) -> Fleet:
    """Return *fleet* without SSH logins to those of the nodes in *names* that are not behind a gateway.

    A login to a dead node takes seconds to time out. The evidence probes check the same addresses in parallel, and any
    response shows that the node is alive. Behind a gateway or proxy, a login is the only available probe.
    """
    direct = [entry.name for entry in fleet.entries if entry.name in names and entry.is_probed_from_here]
    return _skipping(fleet, {name: _not_tried(name, f"no SSH login to {name} was attempted") for name in direct})


def _not_tried(name: str, reason: str) -> Unreachable:
    return Unreachable(name, reason, reason=UnreachableReason.NOT_TRIED)


def _skipping(fleet: Fleet, errors: Mapping[str, NodeError]) -> Fleet:
    nodes = (SkippedNode(node.name, errors[node.name]) if node.name in errors else node for node in fleet.nodes)
    return replace(fleet, nodes=tuple(nodes)) if errors else fleet
