"""``ha.what-if``: predict the outcome for every guest if nodes fail or are drained, or if a rule is added."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace

from pvefleet.core.errors import Refused, UsageError
from pvefleet.core.finding import Finding
from pvefleet.core.findings.ha import GUESTS_WITHOUT_NODE, NODE_WOULD_RUN_OUT_OF_MEMORY, REMAINING_NODES_LOSE_QUORUM
from pvefleet.core.formatting import size
from pvefleet.features.guests.placement.fit import Doubt, doubt_findings
from pvefleet.features.guests.placement.host_tuning import host_tuning_findings
from pvefleet.features.guests.provider_findings import explain_lost_quorum, lost_storage_findings
from pvefleet.features.guests.providers import Outage, keeps_quorum, outage_of
from pvefleet.features.ha import estimate
from pvefleet.features.ha.estimate import Estimate, guest_size
from pvefleet.features.ha.forecast import OutcomeKind, PredictedOutcome
from pvefleet.features.ha.manage_rules import conflict_findings
from pvefleet.features.ha.manual_moves import ForecastFailover, ManualMove, blocked_move_findings, manual_moves
from pvefleet.features.ha.rule_request import RuleRequest, requested_rule, resolve_node_names
from pvefleet.features.ha.rule_settings import configured_settings, require_support, with_rules
from pvefleet.features.ha.rule_steps import describe_rule
from pvefleet.features.ha.what_if_report import GuestForecast, NodeForecast, WhatIfReport
from pvefleet.features.reporting.fields import common_fields, live_state_finding
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests.guest import Guest, GuestState
from pvefleet.model.ha.rule_conflicts import abbreviate_names
from pvefleet.model.ha.state import HaModel, ha_model_for_forecast
from pvefleet.model.nodes.unreachable import unreachable_node_findings
from pvefleet.model.unread_sources import require_read

_ASSUMPTIONS = "assumes that nothing else fails, every guest starts, and no HA commands are issued"
_SCHEDULER_NOTES = {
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
class Scenario:
    """The scenario to simulate: nodes as the operator names them, and the name of a new rule (empty for none)."""

    lost: tuple[str, ...] = ()
    drained: tuple[str, ...] = ()
    rule: str = ""
    rule_request: RuleRequest = field(default_factory=RuleRequest)


def simulate_scenario(
    cluster: Cluster, scenario: Scenario, forecast_failover: ForecastFailover | None = None
) -> WhatIfReport:
    """Simulate the scenario. Requires the HA, GUESTS, GUEST_CONFIGS, REPLICATION_CONFIG and ROOM sections.

    Without *forecast_failover*, the guests that HA does not move are listed, but not judged.
    """
    current = simulated = ha_model_for_forecast(cluster)
    if cluster.responding_nodes and (not current.resources.is_read or not current.available_nodes.is_read):
        require_read(cluster, "ha.files", "quorum", "members")
        raise Refused("the HA resources or the HA node states could not be read")
    lost, drained = (
        frozenset(map(cluster.names.in_inventory, resolve_node_names(cluster, names)))
        for names in (scenario.lost, scenario.drained)
    )
    findings = [*unreachable_node_findings(cluster, cluster.membership)]
    rule = ""
    if scenario.rule:
        require_support(current, scenario.rule, group=False)
        if scenario.rule in configured_settings(current, group=False):
            raise UsageError(f"HA rule {scenario.rule} already exists", hint="choose another name for --add-rule")
        settings = requested_rule(cluster, scenario.rule, scenario.rule_request, None)
        rule, simulated = describe_rule(settings), with_rules(cluster, current, {scenario.rule: settings})
        findings += conflict_findings(current, simulated, scenario.rule)
    estimated = estimate.estimate_placement(cluster, simulated, lost=lost, drained=drained)
    outage = outage_of(cluster, nodes=lost)
    quorate = keeps_quorum(cluster, lost, has_qdevice=outage.qdevice is None)
    running = (guest for guest in cluster.guests if guest.state is GuestState.RUNNING)
    left = [guest for guest in running if guest.sid not in estimated.outcomes]
    moves = manual_moves(cluster, left, lost, drained, forecast_failover) if forecast_failover else {}
    fates = tuple(_guest_outcomes(cluster, simulated, estimated, moves, lost=lost, drained=drained, quorate=quorate))
    guests = tuple(_with_lost_storages(cluster, [fate for fate, _ in fates], outage))
    if cluster.is_config_only:
        findings.append(live_state_finding(cluster))
    else:
        findings += doubt_findings({fate.vmid: doubts for fate, doubts in fates}, report=True)
    findings += host_tuning_findings(
        cluster, {row.vmid: row.target or "" for row in guests if row.target != row.source}
    )
    # A saved configuration does not show which guests are running on a node.
    nodes = () if cluster.is_config_only else tuple(_node_outcomes(cluster, simulated, guests, lost | drained))
    findings += _findings(cluster, guests, nodes, sorted(lost), outage, quorate=quorate)
    findings += lost_storage_findings(cluster, outage, lost)
    blocked = [guest for guest in left if (move := moves.get(guest.vmid)) and move.obstacles and not move.doubts]
    findings += blocked_move_findings(blocked, lost)
    return WhatIfReport(
        **common_fields(cluster, findings),
        lost=tuple(sorted(lost)),
        drained=tuple(sorted(drained)),
        rule=rule,
        scheduling=estimated.configured_scheduler,
        estimate=tuple(_estimate_notes(simulated, estimated)),
        guests=guests,
        nodes=nodes,
    )


def predict_ha_guests(cluster: Cluster, node: str, *, drained: bool = False) -> Mapping[int, GuestForecast]:
    """Return the prediction for each HA guest of *node* by VMID. The result is empty if no prediction is possible."""
    try:
        report = simulate_scenario(cluster, Scenario(drained=(node,)) if drained else Scenario(lost=(node,)))
    except Refused:
        return {}
    return {guest.vmid: guest for guest in report.guests if guest.under_ha and guest.source == node}


def _guest_outcomes(
    cluster: Cluster,
    ha: HaModel,
    estimated: Estimate,
    moves: Mapping[int, ManualMove],
    *,
    lost: frozenset[str],
    drained: frozenset[str],
    quorate: bool,
) -> Iterator[tuple[GuestForecast, tuple[Doubt, ...]]]:
    for guest in cluster.guests:
        outcome = estimated.outcomes.get(guest.sid)
        if outcome is None and guest.node not in lost | drained:
            continue
        move = moves.get(guest.vmid)
        fate = outcome or _non_ha_outcome(guest, move, is_lost=guest.node in lost)
        doubts = move.doubts if move else ()
        if outcome and not quorate:
            fate = PredictedOutcome(
                OutcomeKind.STUCK, guest.node, "", runs=False, reason="HA starts no guests without quorum"
            )
        elif outcome and (fit := estimate.check_target_fit(cluster, guest, outcome)).obstacles:
            fate = estimate.outcome_of_failed_move(guest, outcome, fit)
        elif outcome:
            doubts = fit.doubts
        row = GuestForecast(
            sid=guest.sid,
            vmid=guest.vmid,
            name=guest.known_name,
            under_ha=guest.sid in ha.resources.or_else({}),
            source=fate.source,
            target=fate.target or None,
            fate=fate.kind,
            runs=fate.runs,
            why=fate.reason,
            unknown=tuple(doubt.why for doubt in doubts),
        )
        yield row, doubts


def _with_lost_storages(cluster: Cluster, rows: Sequence[GuestForecast], outage: Outage) -> Iterator[GuestForecast]:
    """Yield *rows*, corrected for the guests that have a disk on a storage whose provider goes down."""
    recovered = {row.vmid for row in rows if row.fate is OutcomeKind.RECOVERED and row.runs}
    for row in rows:
        storages = outage.storages_of(cluster.guests_by_vmid[row.vmid])
        if not storages or row.fate is OutcomeKind.STUCK:
            yield row
            continue
        providers = (outage.storages[name] for name in storages)
        is_lost = any(provider.is_certain and provider.vmid not in recovered for provider in providers)
        reason = "; ".join(map(outage.describe, storages))
        if row.fate is OutcomeKind.RECOVERED and row.runs and is_lost:
            yield replace(row, fate=OutcomeKind.STUCK, target=None, runs=False, why=reason)
        elif row.fate in (OutcomeKind.STAYS, OutcomeKind.LEFT):
            yield replace(row, why=reason)
        else:
            yield replace(row, unknown=(reason, *row.unknown))


def _non_ha_outcome(guest: Guest, move: ManualMove | None, *, is_lost: bool) -> PredictedOutcome:
    target, runs = ("", False) if is_lost else (guest.node, guest.state is GuestState.RUNNING)
    return PredictedOutcome(OutcomeKind.LEFT, guest.node, target, runs, reason=move.text if move else "")


def _node_outcomes(
    cluster: Cluster, ha: HaModel, guests: Sequence[GuestForecast], unavailable: frozenset[str]
) -> Iterator[NodeForecast]:
    before = Counter(guest.node for guest in cluster.guests if guest.state is GuestState.RUNNING)
    memory = cluster.answers(lambda node: node.hardware)
    arrivals: Counter[str] = Counter()
    departures: Counter[str] = Counter()
    arriving: Counter[str] = Counter()
    leaving: Counter[str] = Counter()
    for fate in guests:
        guest = cluster.guests_by_vmid[fate.vmid]
        guest_memory = guest_size(guest).memory
        if fate.runs and fate.target and fate.target != fate.source:
            arrivals[fate.target] += 1
            arriving[fate.target] += guest_memory
        if guest.state is GuestState.RUNNING and fate.target != fate.source:
            departures[fate.source] += 1
            leaving[fate.source] += guest_memory
    for node in sorted(ha.available_nodes.or_else(frozenset()) - unavailable):
        machinery = memory.get(node)
        yield NodeForecast(
            name=node,
            guests_before=before[node],
            guests_after=before[node] + arrivals[node] - departures[node],
            arriving=arriving[node],
            leaving=leaving[node],
            free=machinery.free if machinery else None,
        )


def _findings(
    cluster: Cluster,
    guests: Sequence[GuestForecast],
    nodes: Sequence[NodeForecast],
    lost: Sequence[str],
    outage: Outage,
    *,
    quorate: bool,
) -> Iterator[Finding]:
    subject = cluster.name or "cluster"
    if not quorate:
        names = ", ".join(lost)
        message = f"without {names}, the remaining nodes would lose quorum" if lost else "the cluster is not quorate"
        evidence, fix = explain_lost_quorum(cluster, outage, lost)
        yield REMAINING_NODES_LOSE_QUORUM.finding(subject, message, evidence, fix=fix)
        return
    stuck = [guest for guest in guests if guest.fate is OutcomeKind.STUCK]
    if stuck:
        names = abbreviate_names([guest.sid for guest in stuck])
        yield GUESTS_WITHOUT_NODE.finding(subject, f"HA would find no suitable node for {names}")
    for node in nodes:
        if not node.fits and node.free is not None:
            needed = size(node.arriving - node.leaving)
            message = f"{node.name} would need {needed} more memory for its guests, but has {size(node.free)} free"
            yield NODE_WOULD_RUN_OUT_OF_MEMORY.finding(node.name, message)


def _estimate_notes(ha: HaModel, estimated: Estimate) -> Iterator[str]:
    yield _ASSUMPTIONS
    yield _SCHEDULER_NOTES.get(
        (estimated.configured_scheduler, estimated.simulated_scheduler),
        f"HA uses the {estimated.configured_scheduler} scheduler; this estimate counts guests",
    )
    if ha.known_disarm:
        yield "HA is disarmed and moves no guests until it is armed again"
