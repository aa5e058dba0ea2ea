"""Recognize a node that is itself cut off from the cluster. Such a node cannot tell whether its peers are running."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import replace
from typing import TYPE_CHECKING

from pvefleet.core.finding import Finding
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.isolation import is_alone, network_of
from pvefleet.model.advice.advice_facts import with_advice_facts
from pvefleet.model.cached_per_facts import cached_per_facts
from pvefleet.model.membership import membership

if TYPE_CHECKING:
    from pvefleet.model.network.isolation_causes import Isolation


@cached_per_facts
def isolated_nodes(facts: ClusterFacts) -> Mapping[str, Isolation]:
    """Return the nodes that are known to be cut off by their own network or firewall, by name."""
    alone = [node for node in with_advice_facts(facts).responding_nodes if network_of(node) and is_alone(node)]
    if not alone:
        return {}
    # A healthy cluster does not pay for loading the firewall and network analysis.
    from pvefleet.model.network.isolation_causes import find_isolation

    isolated = {node.name: cause for node in alone if (cause := find_isolation(node))}
    if len(isolated) < len(facts.nodes) or not all(cause.is_readdressed for cause in isolated.values()):
        return isolated
    from pvefleet.model.network.spare_network import new_subnet_fix

    fix = new_subnet_fix(with_advice_facts(facts))
    return {
        name: replace(cause, finding=cause.finding.with_advice(fix or cause.finding.advice))
        for name, cause in isolated.items()
    }


def isolation_findings(facts: ClusterFacts) -> Iterator[Finding]:
    """Yield a finding for each node that is cut off."""
    return (isolation.finding for isolation in isolated_nodes(facts).values())


def isolated_observers(facts: ClusterFacts) -> tuple[str, ...]:
    """Return the cut-off nodes, if no other node has reported a membership. Nothing is then known about the rest."""
    isolated = isolated_nodes(facts)
    viewers = (name for part in membership(facts).partitions for name in part.viewers)
    return tuple(isolated) if all(name in isolated for name in viewers) else ()


def with_reconnection_as_fix(facts: ClusterFacts, finding: Finding) -> Finding:
    """Return *finding* with the fix for the isolation, if only cut-off nodes have observed it."""
    for name in isolated_observers(facts):
        return finding.with_advice(isolated_nodes(facts)[name].finding.advice)
    return finding
