"""Skip nodes that were removed during a run or are down throughout it, so that polls do not wait for them."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace

from pvefleet.cluster.removal import listed
from pvefleet.core.errors import NodeError, NodeUnfit, Unreachable, UnreachableReason
from pvefleet.core.node import CommandResult, Node
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.fleet.fleet import Fleet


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


def unlisted(name: str) -> Node:
    """Return a placeholder for a node that is not in hosts.toml and therefore has no address."""
    return SkippedNode(name, _not_tried(name, f"hosts.toml does not list {name}"))


def away_node(name: str, why: str) -> Node:
    """Return a placeholder for a node that did not respond, so that it is not waited for again."""
    return SkippedNode(name, Unreachable(name, why, reason=UnreachableReason.TIMEOUT))


def among(fleet: Fleet, facts: ClusterFacts) -> Fleet:
    """Return *fleet* restricted to the nodes that *facts* cover."""
    names = {node.name for node in facts.nodes}
    return replace(
        fleet,
        entries=tuple(entry for entry in fleet.entries if entry.name in names),
        nodes=tuple(node for node in fleet.nodes if node.name in names),
    )


def without_gone(fleet: Fleet, parting: Sequence[str], facts: ClusterFacts) -> Fleet:
    """Return *fleet* with those of the *parting* nodes skipped that a run has already removed from the cluster.

    *facts* are from the latest poll. A node counts as removed if it is unresponsive and not in the nodelist.
    """
    return without_silent(fleet, [name for name in parting if not listed(facts, name)], facts)


def without_silent(fleet: Fleet, names: Sequence[str], facts: ClusterFacts) -> Fleet:
    """Return *fleet* with those of the nodes in *names* skipped that could not be read in the latest poll."""
    return _skipping(fleet, {node.name: node.error for node in facts.nodes if node.name in names and node.error})


def without_unfit(fleet: Fleet, unfit: NodeUnfit) -> Fleet:
    """Return *fleet* with the node skipped that the error *unfit* refers to."""
    return _skipping(fleet, {unfit.node: _not_tried(unfit.node, f"{unfit.node} was skipped: {unfit.message}")})


def without_login(fleet: Fleet, names: Sequence[str]) -> Fleet:
    """Return *fleet* without SSH logins to those of the nodes in *names* that are not behind a gateway.

    A login to a dead node takes seconds to time out. The evidence probes check the same addresses in parallel, and any
    response shows that the node is alive. Behind a gateway, a login is the only available probe.
    """
    direct = [entry.name for entry in fleet.entries if entry.name in names and not entry.gateway]
    return _skipping(fleet, {name: _not_tried(name, f"no SSH login to {name} was attempted") for name in direct})


def _not_tried(name: str, why: str) -> Unreachable:
    return Unreachable(name, why, reason=UnreachableReason.NOT_TRIED)


def _skipping(fleet: Fleet, errors: Mapping[str, NodeError]) -> Fleet:
    nodes = (SkippedNode(node.name, errors[node.name]) if node.name in errors else node for node in fleet.nodes)
    return replace(fleet, nodes=tuple(nodes)) if errors else fleet
