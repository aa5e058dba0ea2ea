"""What is done to a node's power stands in the other nodes' journals: it has no run, and so no journal of its own."""

from __future__ import annotations

from contextlib import suppress

from pvefleet.core.errors import NodeError
from pvefleet.core.node import Node
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.fleet.fleet import Fleet

_SECONDS = 5.0


def leave_note(fleet: Fleet, facts: ClusterFacts, node: str, text: str) -> None:
    """Write a line on every node that was read but *node* itself, on this machine where there is none.

    One that takes none holds nothing up.
    """
    who = f"{fleet.environment.user()}@{fleet.environment.hostname()}"
    argv = ("logger", "-t", "pvefleet", "--", f"{text} (node.power, {who})")
    read = {one.name for one in facts.responding_nodes} - {node}

    def log(other: Node) -> None:
        other.run(argv, timeout=_SECONDS)

    if read:
        fleet.fan_out(log, nodes=[one for one in fleet.nodes if one.name in read], seconds=_SECONDS)
        return
    from pvefleet.fleet.local import LocalNode

    with suppress(NodeError):
        log(LocalNode("this workstation", dict(fleet.environment.variables)))
