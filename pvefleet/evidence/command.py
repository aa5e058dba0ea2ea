"""Gathering the evidence that nodes are down: facts, looks from every vantage point, and what their BMCs say."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from pvefleet.core.errors import UsageError
from pvefleet.core.evidence import Evidence, EvidenceReport, Level, OperatorStatement
from pvefleet.core.inventory import NodeEntry
from pvefleet.evidence.checks import default_minimum, judge
from pvefleet.evidence.evidence_record import evidence
from pvefleet.evidence.liveness_monitor import LivenessMonitor
from pvefleet.evidence.watch import GIVEN_UP
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.section import Section
from pvefleet.fleet.fleet import Fleet


def node_evidence(fleet: Fleet, *, confirm: str, reason: str) -> EvidenceReport:
    """Return the ladder of evidence for the one target. *confirm* may state that it is off, with a *reason*."""
    if bool(confirm) != bool(reason):
        raise UsageError(
            "--confirm and --reason must be used together",
            hint="--confirm 'NODE is off' states that the node is powered off; --reason says how you verified it",
        )
    (entry,) = fleet.targets
    words = {entry.name: OperatorStatement(confirm, reason)} if confirm else {}
    found = gather(fleet, [entry.name], words=words)[entry.name]
    proof = judge(found, minimum(fleet, entry))
    taken = fleet.environment.timestamp()
    return EvidenceReport(fleet.cluster, taken, proof, found.vantages, found.looks, found.power, proof.findings)


def minimum(fleet: Fleet, entry: NodeEntry) -> Level:
    """Return the level of evidence that is asked for before *entry* counts as down."""
    return fleet.policy.evidence or default_minimum(has_bmc=entry.bmc is not None)


def gather(
    fleet: Fleet,
    names: Sequence[str],
    *,
    words: Mapping[str, OperatorStatement] | None = None,
    facts: ClusterFacts | None = None,
    monitor: LivenessMonitor | None = None,
) -> dict[str, Evidence]:
    """Look for nodes that may be down, and return the evidence by name, in that order.

    Every vantage point is asked once, for all of them and in all ways, while the cluster is being read. *facts* are
    what was just read of it, with HA and EVIDENCE; *monitor* has looked for the nodes all the time.
    """
    entries = [next(entry for entry in fleet.entries if entry.name == name) for name in names]
    # Who asks only once needs no second look.
    looking = monitor or LivenessMonitor(fleet, every=GIVEN_UP)
    looking.begin(entries)
    facts = facts or fleet.facts(Section.HA, Section.EVIDENCE)
    with fleet.waits.signs_of_life(names):
        seen, said = looking.seen(entries, facts), words or {}
    if monitor is None:
        looking.stop()
    return {entry.name: evidence(entry, facts, seen[entry.name], said.get(entry.name)) for entry in entries}
