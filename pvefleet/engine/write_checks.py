"""What every plan reports about nodes that cannot write to /etc/pve or to a thin pool. No I/O.

Such a fault blocks a plan only where the plan writes. The engine decides that for /etc/pve, and the procedure for the
storages of its guests. :mod:`pvefleet.engine.lease_storage` does the same for the root disk.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from pvefleet.core.advice import Fix, next_steps
from pvefleet.core.finding import Finding
from pvefleet.engine.lease_storage import acting_nodes, is_rescue
from pvefleet.engine.procedure import Procedure
from pvefleet.engine.reports.runs import GuestMove
from pvefleet.engine.steps import ActionStep
from pvefleet.model.cluster import Cluster
from pvefleet.model.nodes.thin_pools import stopped_pools
from pvefleet.model.nodes.write_failures import database_error_findings


def write_faults(cluster: Cluster) -> tuple[Finding, ...]:
    """Return a finding for each pmxcfs and each thin pool of the cluster that stops writes."""
    findings: list[Finding] = []
    for node in cluster.responding_nodes:
        findings += database_error_findings(node)
        findings += (fault.finding() for fault in stopped_pools(node))
    return tuple(findings)


def rejected_writes(
    cluster: Cluster, procedure: Procedure[Any], premise: Any, steps: Sequence[ActionStep], moves: Sequence[GuestMove]
) -> tuple[Finding, ...]:
    """Return a finding for each node that must write to /etc/pve although its pmxcfs rejects writes."""
    # Stopping guests and nodes must remain possible.
    if procedure.allowed_in_split_brain:
        return ()
    every_step_writes = procedure.traits.edits_cluster_files and not is_rescue(procedure, premise)
    writers = set(acting_nodes(step for step in steps if every_step_writes or step.targets))
    writers.update(move.target for move in moves)
    writers.update(node for step in steps if step.consequences for _, node in step.consequences.migrates)
    nodes = (node for node in cluster.responding_nodes if node.name in writers)
    return tuple(finding for node in nodes for finding in database_error_findings(node))


def fix_for_rejected_writes(cluster: Cluster) -> Fix:
    """Return the fix of the first pmxcfs that rejects writes, for a refusal that has no advice of its own."""
    finding = next((finding for node in cluster.responding_nodes for finding in database_error_findings(node)), None)
    return next_steps(finding.advice, finding.code) if finding else ()
