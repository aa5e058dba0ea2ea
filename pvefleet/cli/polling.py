"""Poll the cluster for a change: collect the facts, including those that the facts script cannot read.

This module imports little, so that polling can start while the rest of a command is still loading.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from typing import TYPE_CHECKING

from pvefleet.cli.fleet import Fleet
from pvefleet.core.evidence_level import Level
from pvefleet.core.node import Node, Outcome
from pvefleet.facts.quorum import qnetd
from pvefleet.facts.quorum.memberships import EVIDENCE
from pvefleet.facts.quorum.qnetd import QNETD, QnetdFacts, QnetdSide
from pvefleet.facts.section import Login, Reads, Section
from pvefleet.transport.fanout import start_in_background

if TYPE_CHECKING:
    from pvefleet.cli.evidence.liveness_monitor import LivenessMonitor
    from pvefleet.core.evidence import OperatorStatement, Proof
    from pvefleet.model.cluster import Cluster

_LOGIN_SECONDS = 5.0
_MAX_FACTS_AGE = 0.3
"""The maximum number of seconds by which the facts may be older than the evidence."""
_PROBE_RETRY_DELAYS = (3.0, 3.0)
"""Seconds before each further poll if evidence is missing because a round of probes failed. A round takes 3 s."""


@dataclass(frozen=True, slots=True)
class TimedFacts:
    """The result of one poll: the facts, the sections read, and the start and end on the local monotonic clock."""

    facts: Cluster
    sections: Reads
    started: float
    ended: float


def start_poll(fleet: Fleet, sections: Reads) -> Callable[[], TimedFacts]:
    """Start polling *sections* in the background, and return a function that waits for the result."""
    from pvefleet.facts import cluster

    # Two threads that import at the same time block each other, so build the script before the thread starts.
    cluster.script_for_sections(*(item for item in sections if isinstance(item, Section)))
    clock = fleet.environment.monotonic

    def poll() -> TimedFacts:
        began = clock()
        facts = read_without_evidence(fleet, sections)
        return TimedFacts(facts, sections, began, clock())

    return start_in_background(poll)


def observe(
    fleet: Fleet,
    reads: Reads,
    monitor: LivenessMonitor,
    statements: Mapping[str, OperatorStatement],
    qnetd_address: str = "",
) -> Cluster:
    """Return the facts, including EVIDENCE, QNETD and login tests if *reads* requests them.

    A busy peer can miss a round of probes. If that leaves too few vantage points, the whole poll is repeated, unless
    any node has shown a sign of life.
    """
    poll = partial(_observe_once, fleet, reads, monitor, statements, qnetd_address)
    cluster = poll()
    for delay in _PROBE_RETRY_DELAYS:
        unconfirmed = [proof.node for proof in cluster.proofs if proof.level is Level.E0]
        if not unconfirmed or any(proof.alive for proof in cluster.proofs) or not monitor.has_failed_round:
            break
        with fleet.waits.probing(unconfirmed):
            fleet.environment.pause(delay)
        cluster = poll()
    return cluster


def _observe_once(
    fleet: Fleet,
    reads: Reads,
    monitor: LivenessMonitor,
    statements: Mapping[str, OperatorStatement],
    qnetd_address: str,
) -> Cluster:
    from pvefleet.model.quorum import expected_votes as expected

    began = fleet.environment.monotonic()
    cluster = read_without_evidence(fleet, reads, qnetd_address)
    if EVIDENCE not in reads:
        return cluster
    elapsed = fleet.environment.monotonic() - began
    offline = [entry for entry in fleet.entries if entry.name in expected.offline_nodes(cluster)]
    remaining = monitor.seconds_until_ready(offline, cluster) if offline else 0.0
    if remaining <= _MAX_FACTS_AGE:
        return replace(cluster, proofs=_proofs(fleet, cluster, monitor, statements))
    # Watching for signs of life takes seconds. Decisions must use facts from the end of that period, not its start.
    with fleet.waits.probing([entry.name for entry in offline]):
        fleet.environment.pause(max(0.0, remaining - elapsed))
    later = read_without_evidence(fleet, reads, qnetd_address)
    insufficient = {proof.node: proof for proof in _proofs(fleet, cluster, monitor, statements) if not proof.suffices}
    proofs = _proofs(fleet, later, monitor, statements)
    return replace(
        later, proofs=tuple(proof if proof.alive else insufficient.get(proof.node, proof) for proof in proofs)
    )


def read_without_evidence(fleet: Fleet, reads: Reads, qnetd_address: str = "") -> Cluster:
    """Return the facts of :func:`observe` without EVIDENCE. Logins are tested while the cluster is being read."""
    logins = [item.node for item in reads if isinstance(item, Login)]
    login_results = start_in_background(partial(try_logins, fleet, logins)) if logins else None
    cluster = fleet.facts(*(item for item in reads if isinstance(item, Section)))
    if QNETD in reads:
        cluster = replace(cluster, qnetd=query_qnetd(fleet, qnetd_address))
    return replace(cluster, logins=login_results()) if login_results else cluster


def query_qnetd(fleet: Fleet, address: str) -> QnetdFacts:
    """Return each node's view of the QNetd server at *address*, and the node's own QDevice state."""

    def on_all(work: Callable[[Node], QnetdSide]) -> Sequence[Outcome[QnetdSide]]:
        return fleet.fan_out(work, nodes=fleet.nodes, seconds=qnetd.SECONDS)

    return qnetd.probe_qnetd(address, on_all)


def _proofs(
    fleet: Fleet, cluster: Cluster, monitor: LivenessMonitor, statements: Mapping[str, OperatorStatement]
) -> tuple[Proof, ...]:
    """Return the evidence for each offline node. Blocks until all observers have checked for signs of life."""
    from pvefleet.cli.evidence.command import gather_evidence, required_level
    from pvefleet.model.evidence.checks import evaluate_evidence
    from pvefleet.model.quorum import expected_votes as expected

    listed = {entry.name: entry for entry in fleet.entries}
    names = [name for name in expected.offline_nodes(cluster) if name in listed]
    observations = (
        gather_evidence(fleet, names, statements_by_node=statements, facts=cluster, monitor=monitor) if names else {}
    )
    return tuple(evaluate_evidence(observations[name], required_level(fleet, listed[name])) for name in names)


def try_logins(fleet: Fleet, names: Sequence[str]) -> tuple[tuple[str, str], ...]:
    """Test a new login to each node. Return each name with the error message, which is empty on success.

    Existing connections stay open, because they may be the last ones that work.
    """
    connections = [
        fleet.connect_again(entry) for entry in fleet.entries if entry.name in names and entry.name != fleet.origin_node
    ]
    # The local node needs no login.
    local_result = ((fleet.origin_node, ""),) if fleet.origin_node in names else ()
    outcomes = fleet.fan_out(
        lambda node: node.run(("true",), timeout=_LOGIN_SECONDS), nodes=connections, seconds=_LOGIN_SECONDS
    )
    for node in connections:
        node.close()
    return local_result + tuple((outcome.node, outcome.error.message if outcome.error else "") for outcome in outcomes)
