"""``runbook.drill``: read the cluster and the records of earlier failovers and rehearsals."""

from __future__ import annotations

from dataclasses import replace

from pvefleet.app.change import run_context_for
from pvefleet.core.errors import UsageError
from pvefleet.core.inventory import node_key
from pvefleet.core.node_name import unknown_node_hint
from pvefleet.engine import journal_copies
from pvefleet.fleet.fleet import Fleet
from pvefleet.runbooks import drill as analysis
from pvefleet.runbooks.drill_report import DrillReport
from pvefleet.runbooks.recovery_history_command import last_failovers, last_rehearsals


def run_drill(fleet: Fleet, lost: str) -> DrillReport:
    """Predict the effect of losing the node *lost*, or of losing each node in turn if *lost* is empty."""
    names, key = [entry.name for entry in fleet.entries], node_key(lost, fleet.entries)
    if lost and key not in names:
        raise UsageError(f"--lost: hosts.toml has no node {lost} in this cluster", hint=unknown_node_hint(lost, names))
    facts = fleet.facts(*analysis.DRILL_SECTIONS)
    proofs = {}
    if fleet.nodes:
        # Do not wait a second time for nodes that have just failed to respond.
        responding = tuple(
            node for node in fleet.nodes if any(responder.name == node.name for responder in facts.responding_nodes)
        )
        proofs = last_rehearsals(fleet.environment, facts.fingerprint)
        for vmid, failover in last_failovers(
            journal_copies.read_runs(run_context_for(replace(fleet, nodes=responding))).runs
        ).items():
            known = proofs.get(vmid, failover)
            proofs[vmid] = replace(known, at=max(known.at, failover.at))
    return analysis.predict_recovery(
        facts, key, analysis.Objectives(fleet.policy.rpo_seconds, fleet.policy.rto_seconds), proofs
    )
