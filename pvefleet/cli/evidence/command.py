"""``node.evidence``: collect the evidence that nodes are down from facts, probes and BMC readings."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace

from pvefleet.cli.evidence.bmc import other_node_names
from pvefleet.cli.evidence.liveness_monitor import LivenessMonitor
from pvefleet.cli.evidence.statement_journal import read_standing_statements, revoke_statements
from pvefleet.cli.evidence.watch import QUERY_TIMEOUT
from pvefleet.cli.fleet import Fleet
from pvefleet.core.errors import UsageError
from pvefleet.core.evidence import Evidence, EvidenceReport, OperatorStatement, off_statement
from pvefleet.core.evidence_level import Level
from pvefleet.core.formatting import span
from pvefleet.core.inventory import NodeEntry, node_key
from pvefleet.core.node_name import unknown_node_hint
from pvefleet.core.statements import without_prefix
from pvefleet.facts.pve.ha import HA
from pvefleet.facts.quorum.memberships import EVIDENCE
from pvefleet.model.cluster import Cluster
from pvefleet.model.evidence.build_evidence import build_evidence
from pvefleet.model.evidence.checks import default_minimum, evaluate_evidence, needs_only_statement


def node_evidence(fleet: Fleet, *, confirm: str, reason: str) -> EvidenceReport:
    """Return the evidence report for the single target. *confirm* may state that it is off, with a *reason*."""
    if bool(confirm) != bool(reason):
        raise UsageError(
            "--confirm and --reason must be used together",
            hint="--confirm 'NODE is off' states that the node is powered off; --reason says how you verified it",
        )
    (entry,) = fleet.targets
    statements = {entry.name: OperatorStatement(confirm, reason)} if confirm else {}
    monitor = LivenessMonitor(fleet, every=QUERY_TIMEOUT)
    monitor.begin([entry])
    cluster, minimum = fleet.facts(HA, EVIDENCE), required_level(fleet, entry)
    evidence = gather_evidence(fleet, [entry.name], statements_by_node=statements, facts=cluster, monitor=monitor)
    found = evidence[entry.name]
    monitor.stop()
    proof = evaluate_evidence(found, minimum)
    if proof.alive:
        revoke_statements(fleet, cluster, [entry.name], on_nodes=False)
    elif not confirm and any(map(needs_only_statement, proof.findings)):
        for earlier in read_standing_statements(fleet, cluster, [entry.name]).values():
            how = f"{earlier.how}; {span(earlier.age)} ago, for run {earlier.run}"
            proof = evaluate_evidence(
                replace(found, statement=OperatorStatement(off_statement(entry.name), how)), minimum
            )
    taken = fleet.environment.timestamp()
    stated = reason.strip() if confirm == off_statement(entry.name) else ""
    return EvidenceReport(
        fleet.cluster, taken, proof, found.vantages, found.probes, found.power, proof.findings, stated
    )


def required_level(fleet: Fleet, entry: NodeEntry) -> Level:
    """Return the evidence level that is required before *entry* counts as down."""
    return fleet.policy.evidence or default_minimum(has_bmc=entry.bmc is not None)


def gather_evidence(
    fleet: Fleet,
    names: Sequence[str],
    *,
    statements_by_node: Mapping[str, OperatorStatement] | None = None,
    facts: Cluster | None = None,
    monitor: LivenessMonitor | None = None,
) -> dict[str, Evidence]:
    """Probe the nodes in *names*, and return the evidence by name, in that order.

    Each vantage point runs all probes for all nodes in one round, while the cluster is being polled. Pass *facts* with
    the HA and EVIDENCE sections if they were just read, and *monitor* if it has been probing the nodes already.
    """
    entries = [next(entry for entry in fleet.entries if entry.name == name) for name in names]
    # A single request needs no second round.
    active_monitor = monitor or LivenessMonitor(fleet, every=QUERY_TIMEOUT)
    active_monitor.begin(entries)
    facts = facts or fleet.facts(HA, EVIDENCE)
    with fleet.waits.probing(names):
        sightings, statements = active_monitor.observations(entries, facts), statements_by_node or {}
    if monitor is None:
        active_monitor.stop()
    return {
        entry.name: replace(
            build_evidence(
                entry, facts, sightings[entry.name], statements.get(entry.name), other_node_names(fleet, entry)
            ),
            allows_statement=fleet.policy.evidence is not Level.E4,
        )
        for entry in entries
    }


def parse_off_statements(
    fleet: Fleet, off: Sequence[str], clusters: Collection[str] = ()
) -> tuple[tuple[str, str], ...]:
    """Parse the values of ``--off NODE=HOW`` into pairs of a node and how the operator knows that it is off.

    The nodes of the other *clusters* may be named too, and ``@CLUSTER`` stands for all nodes of one of them.
    """
    others = [entry for entry in (fleet.inventory.nodes if fleet.inventory else ()) if entry.cluster in clusters]
    statements, names = [], [entry.name for entry in (*fleet.entries, *others)]
    for value in off:
        name, _, how = value.partition("=")
        node = node_key(name, (*fleet.entries, *others))
        members = [entry.name for entry in others if name == f"@{entry.cluster}"]
        if node not in names and not members:
            raise UsageError(f"--off {node}: no such node in hosts.toml", hint=unknown_node_hint(node, names))
        if not without_prefix(how):
            hint = f"for example: --off {node}='power cable unplugged'"
            raise UsageError(f"--off {node} must state how you know that the node is powered off", hint=hint)
        statements += [(member, how.strip()) for member in members or [node]]
    return tuple(statements)
