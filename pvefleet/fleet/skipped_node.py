"""Nodes that have left for good in the middle of a run, or are down all along: nobody waits for them every time."""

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
    """A node that is not asked again, and says at once why it was not read when it was last asked."""

    name: str
    error: NodeError
    via: str = ""

    def run(self, argv: tuple[str, ...], *, timeout: float, stdin: bytes = b"") -> CommandResult:  # noqa: ARG002
        """Raise the reason."""
        raise self.error.with_traceback(None)

    def close(self) -> None:
        """Nothing is open."""


def unlisted(name: str) -> Node:
    """Return a node that hosts.toml does not list: nothing leads there."""
    return SkippedNode(name, _not_tried(name, f"hosts.toml does not list {name}"))


def away_node(name: str, why: str) -> Node:
    """Return a node that did not answer: nobody waits for it again."""
    return SkippedNode(name, Unreachable(name, why, reason=UnreachableReason.TIMEOUT))


def among(fleet: Fleet, facts: ClusterFacts) -> Fleet:
    """Return *fleet* with those nodes alone that *facts* are about."""
    names = {node.name for node in facts.nodes}
    return replace(
        fleet,
        entries=tuple(entry for entry in fleet.entries if entry.name in names),
        nodes=tuple(node for node in fleet.nodes if node.name in names),
    )


def without_gone(fleet: Fleet, parting: Sequence[str], facts: ClusterFacts) -> Fleet:
    """Return *fleet* as it is to be asked from now on, while a run removes the nodes *parting*.

    *facts* are the last look: a node that is silent and out of the nodelist has left.
    """
    return without_silent(fleet, [name for name in parting if not listed(facts, name)], facts)


def without_silent(fleet: Fleet, names: Sequence[str], facts: ClusterFacts) -> Fleet:
    """Return *fleet* with those of the nodes called *names* left alone that could not be read at the last look."""
    return _skipping(fleet, {node.name: node.error for node in facts.nodes if node.name in names and node.error})


def without_unfit(fleet: Fleet, unfit: NodeUnfit) -> Fleet:
    """Return *fleet* with one node left alone, for what it is or lacks."""
    return _skipping(fleet, {unfit.node: _not_tried(unfit.node, f"{unfit.node} was skipped: {unfit.message}")})


def without_login(fleet: Fleet, names: Sequence[str]) -> Fleet:
    """Return *fleet* with no login tried on those of the nodes called *names* that can be looked for from here.

    A login on a dead node is given up after seconds. The evidence asks the same addresses, all at once, and whoever
    answers there lives. Behind a gateway the login is the only look there is.
    """
    direct = [entry.name for entry in fleet.entries if entry.name in names and not entry.gateway]
    return _skipping(fleet, {name: _not_tried(name, f"no SSH login to {name} was attempted") for name in direct})


def _not_tried(name: str, why: str) -> Unreachable:
    return Unreachable(name, why, reason=UnreachableReason.NOT_TRIED)


def _skipping(fleet: Fleet, errors: Mapping[str, NodeError]) -> Fleet:
    nodes = (SkippedNode(node.name, errors[node.name]) if node.name in errors else node for node in fleet.nodes)
    return replace(fleet, nodes=tuple(nodes)) if errors else fleet
