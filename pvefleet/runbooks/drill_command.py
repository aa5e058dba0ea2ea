"""``runbook.drill``: read the cluster and the records of earlier failovers and rehearsals."""

from __future__ import annotations

from dataclasses import replace

from pvefleet.app.change import site_of
from pvefleet.core.errors import UsageError
from pvefleet.core.inventory import key_of
from pvefleet.core.node_name import hint_at
from pvefleet.engine import copies
from pvefleet.fleet.fleet import Fleet
from pvefleet.runbooks import drill as analysis
from pvefleet.runbooks.drill_report import DrillReport
from pvefleet.runbooks.proofs_command import failovers, rehearsed


def drill(fleet: Fleet, lost: str) -> DrillReport:
    """Predict the effect of losing the node *lost*, or of losing each node in turn if *lost* is empty."""
    names, key = [entry.name for entry in fleet.entries], key_of(lost, fleet.entries)
    if lost and key not in names:
        raise UsageError(f"--lost: hosts.toml has no node {lost} in this cluster", hint=hint_at(lost, names))
    facts = fleet.facts(*analysis.READS)
    proofs = {}
    if fleet.nodes:
        # Do not wait a second time for nodes that have just failed to respond.
        responding = tuple(
            node for node in fleet.nodes if any(responder.name == node.name for responder in facts.responding_nodes)
        )
        proofs = rehearsed(fleet.environment, facts.fingerprint)
        for vmid, failover in failovers(copies.look(site_of(replace(fleet, nodes=responding))).runs).items():
            known = proofs.get(vmid, failover)
            proofs[vmid] = replace(known, at=max(known.at, failover.at))
    return analysis.drill(facts, key, analysis.Objectives(fleet.policy.rpo_seconds, fleet.policy.rto_seconds), proofs)
