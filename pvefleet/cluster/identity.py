"""Is it the cluster that is meant? What must fit before anything is changed, and can never be accepted."""

from __future__ import annotations

from collections.abc import Iterator

from pvefleet.cluster.config import config_findings
from pvefleet.cluster.membership import membership
from pvefleet.cluster.node_health import node_findings
from pvefleet.core.errors import NodeUnfit
from pvefleet.core.finding import Finding
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.findings.config import MEMBER_NOT_IN_INVENTORY, NODE_OF_ANOTHER_CLUSTER
from pvefleet.findings.node import ANOTHER_MACHINE

CODES = frozenset({ANOTHER_MACHINE, NODE_OF_ANOTHER_CLUSTER, MEMBER_NOT_IN_INVENTORY})
"""A machine of another name, another cluster's node, a member that hosts.toml does not list."""


def identity_findings(facts: ClusterFacts) -> Iterator[Finding]:
    """Yield what speaks against these being the nodes and the cluster that hosts.toml names."""
    members = membership(facts)
    for finding in (*node_findings(facts), *config_findings(facts, members)):
        if finding.code in CODES:
            yield finding


def require_known(facts: ClusterFacts) -> None:
    """Refuse for a node that is not what hosts.toml says, where there are others that are."""
    read = {node.name for node in facts.responding_nodes}
    wrong = {finding.subject: finding for finding in identity_findings(facts) if finding.subject in read}
    if wrong and read - wrong.keys():
        name, found = next(iter(wrong.items()))
        raise NodeUnfit(name, found.message, hint=found.fix)
