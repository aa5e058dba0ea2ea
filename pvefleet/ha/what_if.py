"""``ha.what-if``: predict the outcome for every guest if nodes fail or are drained, or if a rule is added."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field

from pvefleet.cluster.guest_inventory import Guest
from pvefleet.cluster.ha_view import HaView, ha_view
from pvefleet.cluster.membership import membership
from pvefleet.cluster.quorum import quorum_row
from pvefleet.cluster.reach import unread_nodes
from pvefleet.cluster.report_fields import common
from pvefleet.cluster.status import GuestState
from pvefleet.cluster.unread_sources import require_read
from pvefleet.core.errors import Refused, UsageError
from pvefleet.core.finding import Finding
from pvefleet.core.formatting import size
from pvefleet.core.program import PROGRAM
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.findings.ha import GUESTS_WITHOUT_NODE, NODE_TOO_SMALL, REST_WITHOUT_QUORUM
from pvefleet.guests.fit import Doubt, doubt_findings
from pvefleet.guests.guest_inventory import guest_inventory
from pvefleet.ha import estimate
from pvefleet.ha.estimate import Estimate, size_of
from pvefleet.ha.forecast import Fate, Outcome
from pvefleet.ha.ha_conflicts import shortened
from pvefleet.ha.manage_rules import conflict_findings
from pvefleet.ha.rule_request import RuleWish, known_nodes, sid_of, wished_rule
from pvefleet.ha.rule_settings import require_rules, rules, with_rules
from pvefleet.ha.rule_steps import told
from pvefleet.ha.what_if_report import GuestFate, NodeFate, WhatIfReport

_ESTIMATE = "assumes that nothing else fails, every guest starts, and no HA commands are issued"
_BY = {
    ("basic", "basic"): "the basic scheduler counts the guests on each node and ignores memory",
    ("static", "static"): "the static scheduler compares the configured memory and CPUs of the guests",
    (
        "static",
        "basic",
    ): "HA uses the static scheduler, but some node sizes are unknown, so this estimate counts guests",
    ("dynamic", "basic"): "HA uses the dynamic scheduler, which cannot be predicted, so this estimate counts guests",
}
"""The description of the estimate, by the CRM's configured scheduler and the scheduler that was simulated."""


@dataclass(frozen=True, slots=True)
class Supposition:
    """The scenario to simulate: nodes as the operator names them, and the name of a new rule (empty for none)."""

    lost: tuple[str, ...] = ()
    drained: tuple[str, ...] = ()
    rule: str = ""
    wish: RuleWish = field(default_factory=RuleWish)


def what_if(facts: ClusterFacts, supposed: Supposition) -> WhatIfReport:
    """Simulate the scenario. Requires the HA, GUESTS, GUEST_CONFIGS, REPLICATION_CONFIG and ROOM sections."""
    members = membership(facts)
    current = simulated = ha_view(facts, members)
    if facts.responding_nodes and (current.resources is None or current.available is None):
        require_read(facts, "ha.files", "quorum", "members")
        raise Refused("the HA resources or the HA node states could not be read")
    aliases = {node.pve_name: node.name for node in facts.nodes}
    lost, drained = (
        frozenset(aliases.get(node, node) for node in known_nodes(facts, names))
        for names in (supposed.lost, supposed.drained)
    )
    findings = [*unread_nodes(facts, members)]
    rule = ""
    if supposed.rule:
        require_rules(current, supposed.rule)
        if supposed.rule in rules(current):
            raise UsageError(f"HA rule {supposed.rule} already exists", hint="choose another name for --add-rule")
        settings = wished_rule(facts, current, supposed.rule, supposed.wish, None)
        rule, simulated = told(settings), with_rules(facts, current, {supposed.rule: settings})
        findings += conflict_findings(current, simulated, supposed.rule)
    estimated = estimate.estimate(facts, simulated, lost=lost, drained=drained)
    quorate = keeps_quorum(facts, lost)
    fates = tuple(_fates(facts, simulated, estimated, lost, drained, quorate=quorate))
    guests = tuple(fate for fate, _ in fates)
    findings += doubt_findings({fate.vmid: doubts for fate, doubts in fates}, report=True)
    nodes = tuple(_nodes(facts, simulated, guests, lost | drained))
    findings += _findings(facts, guests, nodes, ", ".join(sorted(lost)), quorate=quorate)
    return WhatIfReport(
        **common(facts, findings),
        lost=tuple(sorted(lost)),
        drained=tuple(sorted(drained)),
        rule=rule,
        scheduling=estimated.wanted,
        estimate=tuple(_how(simulated, estimated)),
        guests=guests,
        nodes=nodes,
    )


def keeps_quorum(facts: ClusterFacts, lost: frozenset[str]) -> bool:
    """Return whether the remaining nodes would be quorate without *lost*. True if the votes are unknown."""
    members = membership(facts)
    row = quorum_row(facts, members)
    if row.total is None or row.needed is None or not members.main:
        return True
    lost_votes = sum(peer.votes for peer in members.peers if peer.name in lost and peer.nodeid in members.main.members)
    return row.total - lost_votes >= row.needed


def _fates(
    facts: ClusterFacts,
    ha: HaView,
    estimated: Estimate,
    lost: frozenset[str],
    drained: frozenset[str],
    *,
    quorate: bool,
) -> Iterator[tuple[GuestFate, tuple[Doubt, ...]]]:
    for guest in guest_inventory(facts).guests:
        outcome = estimated.outcomes.get(sid_of(guest))
        if outcome is None and guest.node not in lost | drained:
            continue
        fate = outcome or _beside_ha(guest, lost)
        doubts: tuple[Doubt, ...] = ()
        if outcome and not quorate:
            fate = Outcome(Fate.STUCK, guest.node, "", runs=False, why="HA starts no guests without quorum")
        elif outcome and (fit := estimate.fit_of(facts, guest, outcome)).obstacles:
            fate = estimate.obstructed(guest, outcome, fit)
        elif outcome:
            doubts = fit.doubts
        row = GuestFate(
            sid=sid_of(guest),
            vmid=guest.vmid,
            name=guest.name or "",
            under_ha=sid_of(guest) in (ha.resources or {}),
            source=fate.source,
            target=fate.target or None,
            fate=fate.fate,
            runs=fate.runs,
            why=fate.why,
            unknown=tuple(doubt.why for doubt in doubts),
        )
        yield row, doubts


def _beside_ha(guest: Guest, lost: frozenset[str]) -> Outcome:
    runs = guest.state is GuestState.RUNNING
    if guest.node in lost:
        advice = f"fail over with {PROGRAM} guest.failover {guest.node}" if runs else ""
        return Outcome(Fate.LEFT, guest.node, "", runs=False, why=advice)
    return Outcome(Fate.LEFT, guest.node, guest.node, runs, why=f"move with {PROGRAM} guest.migrate" if runs else "")


def _nodes(facts: ClusterFacts, ha: HaView, guests: Sequence[GuestFate], gone: frozenset[str]) -> Iterator[NodeFate]:
    known = {sid_of(guest): guest for guest in guest_inventory(facts).guests}
    running = {sid for sid, guest in known.items() if guest.state is GuestState.RUNNING}
    before = Counter(known[sid].node for sid in running)
    memory = {node.name: node.room.machinery.value for node in facts.responding_nodes if node.room}
    arrivals: Counter[str] = Counter()
    departures: Counter[str] = Counter()
    arriving: Counter[str] = Counter()
    leaving: Counter[str] = Counter()
    for fate in guests:
        guest_memory = size_of(known[fate.sid]).memory
        if fate.runs and fate.target and fate.target != fate.source:
            arrivals[fate.target] += 1
            arriving[fate.target] += guest_memory
        if fate.sid in running and fate.target != fate.source:
            departures[fate.source] += 1
            leaving[fate.source] += guest_memory
    for node in sorted((ha.available or frozenset()) - gone):
        machinery = memory.get(node)
        yield NodeFate(
            name=node,
            guests_before=before[node],
            guests_after=before[node] + arrivals[node] - departures[node],
            arriving=arriving[node],
            leaving=leaving[node],
            free=machinery.free if machinery else None,
        )


def _findings(
    facts: ClusterFacts, guests: Sequence[GuestFate], nodes: Sequence[NodeFate], lost: str, *, quorate: bool
) -> Iterator[Finding]:
    subject = facts.cluster or "cluster"
    if not quorate:
        message = f"without {lost}, the remaining nodes would lose quorum" if lost else "the cluster is not quorate"
        yield REST_WITHOUT_QUORUM.finding(subject, message)
        return
    stuck = [guest for guest in guests if guest.fate is Fate.STUCK]
    if stuck:
        names = shortened([guest.sid for guest in stuck])
        yield GUESTS_WITHOUT_NODE.finding(subject, f"HA would find no suitable node for {names}")
    for node in nodes:
        if not node.fits and node.free is not None:
            needed = size(node.arriving - node.leaving)
            message = f"{node.name} would need {needed} more memory for its guests, but has {size(node.free)} free"
            yield NODE_TOO_SMALL.finding(node.name, message)


def _how(ha: HaView, estimated: Estimate) -> Iterator[str]:
    yield _ESTIMATE
    yield _BY.get(
        (estimated.wanted, estimated.by), f"HA uses the {estimated.wanted} scheduler; this estimate counts guests"
    )
    if ha.manager and ha.manager.disarm:
        yield "HA is disarmed and moves no guests until it is armed again"
