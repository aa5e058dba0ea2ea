"""What a failed probe of one device means: the device hangs, or its health is unknown."""

from __future__ import annotations

from typing import Any

from pvefleet.core.finding import Finding
from pvefleet.core.findings.disks import HEALTH_UNKNOWN
from pvefleet.facts.observation import ProblemKind, Seen
from pvefleet.model.node import ClusterNode
from pvefleet.model.nodes.overload import is_unread_due_to_load


def is_hanging(node: ClusterNode, probe: Seen[Any]) -> bool:
    """Check that *probe* timed out, and that the load of *node* does not explain the timeout."""
    return probe.kind is ProblemKind.TIMED_OUT and not is_unread_due_to_load(node, probe)


def unread_probe_finding(node: ClusterNode, probe: Seen[Any]) -> Finding:
    """Return the finding that *probe* gave no result. The generic findings cover only whole sources."""
    evidence = [probe.problem.message] if probe.problem else []
    evidence += [f"{node.name} is overloaded"] if is_unread_due_to_load(node, probe) else []
    return HEALTH_UNKNOWN.finding(node.name, f"could not read {probe.source} on {node.name}", evidence)
