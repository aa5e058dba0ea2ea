"""``runbook.drill``: reads the cluster, and what is known of earlier failovers and rehearsals."""

from __future__ import annotations

from dataclasses import replace

from pvefleet.app.change import site_of
from pvefleet.core.errors import UsageError
from pvefleet.core.inventory import key_of
from pvefleet.core.node_name import hint_at
from pvefleet.engine import copies
from pvefleet.fleet.fleet import Fleet
from pvefleet.runbooks import drill as judged
from pvefleet.runbooks.drill_report import DrillReport
from pvefleet.runbooks.proofs_command import failovers, rehearsed


def drill(fleet: Fleet, lost: str) -> DrillReport:
    """Return what the loss of the node *lost* would cost; of each node, where that is empty."""
    names, key = [entry.name for entry in fleet.entries], key_of(lost, fleet.entries)
    if lost and key not in names:
        raise UsageError(f"--lost: hosts.toml has no node {lost} in this cluster", hint=hint_at(lost, names))
    facts = fleet.facts(*judged.READS)
    proofs = {}
    if fleet.nodes:
        # Who has not answered just now is not waited for again.
        heard = tuple(node for node in fleet.nodes if any(one.name == node.name for one in facts.responding_nodes))
        proofs = rehearsed(fleet.environment, facts.fingerprint)
        for vmid, real in failovers(copies.look(site_of(replace(fleet, nodes=heard))).runs).items():
            known = proofs.get(vmid, real)
            proofs[vmid] = replace(known, at=max(known.at, real.at))
    return judged.drill(facts, key, judged.Objectives(fleet.policy.rpo_seconds, fleet.policy.rto_seconds), proofs)
