"""Identity checks of the nodes and the cluster. They must pass before any change and can never be accepted."""

from __future__ import annotations

from collections.abc import Iterator

from pvefleet.core.errors import NodeUnfit
from pvefleet.core.finding import Finding
from pvefleet.core.findings.config import MEMBER_NOT_IN_INVENTORY, NODE_OF_ANOTHER_CLUSTER
from pvefleet.core.findings.node import HOSTNAME_MISMATCH
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.model.membership import membership
from pvefleet.model.nodes.health import node_findings
from pvefleet.model.quorum.config_consistency import config_findings

IDENTITY_CODES = frozenset({HOSTNAME_MISMATCH, NODE_OF_ANOTHER_CLUSTER, MEMBER_NOT_IN_INVENTORY})
"""The findings for a host with another name, a node of another cluster, and a member missing from hosts.toml."""


def identity_findings(facts: ClusterFacts) -> Iterator[Finding]:
    """Yield the findings which show that the nodes or the cluster are not the ones that hosts.toml names."""
    members = membership(facts)
    for finding in (*node_findings(facts), *config_findings(facts, members)):
        if finding.code in IDENTITY_CODES:
            yield finding


def require_matching_identity(facts: ClusterFacts) -> None:
    """Raise NodeUnfit for a node whose identity does not match hosts.toml, provided that some other node's does."""
    responding = {node.name for node in facts.responding_nodes}
    wrong = {finding.subject: finding for finding in identity_findings(facts) if finding.subject in responding}
    if wrong and responding - wrong.keys():
        name, problem = next(iter(wrong.items()))
        raise NodeUnfit(name, problem.message, hint=problem.advice)
