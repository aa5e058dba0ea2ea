"""The checks of ``ha.wizard``: whether HA could recover every resource once the planned commands have run."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from dataclasses import replace

from pvefleet.core.finding import Finding
from pvefleet.core.findings.architecture import EVEN_VOTES, SINGLE_LINK, TWO_NODES_WITHOUT_QDEVICE
from pvefleet.core.findings.ha import (
    GUEST_BOUND_TO_ITS_NODE,
    GUESTS_WITHOUT_NODE,
    HA_DAEMON_DOWN,
    LRM_WITHOUT_WATCHDOG,
    NODE_WOULD_RUN_OUT_OF_MEMORY,
    REMAINING_NODES_LOSE_QUORUM,
    RULE_WOULD_CONFLICT,
)
from pvefleet.core.findings.replication import HA_NODE_WITHOUT_REPLICA
from pvefleet.core.formatting import listed
from pvefleet.features.guests.replicas.coverage import coverage_findings
from pvefleet.features.ha.best_practices import best_practice_findings
from pvefleet.features.ha.estimate import estimate_placement
from pvefleet.features.ha.forecast import OutcomeKind
from pvefleet.features.ha.manage_rules import conflict_findings
from pvefleet.features.ha.status_findings import lrm_findings
from pvefleet.features.ha.what_if import Scenario, simulate_scenario
from pvefleet.features.ha.what_if_report import GuestForecast
from pvefleet.features.reporting.fields import sort_by_severity
from pvefleet.features.status.design_checks import architecture_findings
from pvefleet.features.wizards.ha_plan import HaPlan, is_managed, selected_guests, stage_procedure
from pvefleet.features.wizards.ha_report import HaAnswers, HaStageKind, NodeLoss, Practice, PracticePoint
from pvefleet.features.wizards.replica_nodes import replica_nodes
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests.guest import GuestState
from pvefleet.model.ha.rules import allowed_nodes_by_sid

CODES = {
    Practice.VOTES: (TWO_NODES_WITHOUT_QDEVICE, EVEN_VOTES, REMAINING_NODES_LOSE_QUORUM),
    Practice.LINKS: (SINGLE_LINK,),
    Practice.WATCHDOGS: (HA_DAEMON_DOWN, LRM_WITHOUT_WATCHDOG),
    Practice.DISKS: (GUEST_BOUND_TO_ITS_NODE, HA_NODE_WITHOUT_REPLICA),
    Practice.ROOM: (NODE_WOULD_RUN_OUT_OF_MEMORY, GUESTS_WITHOUT_NODE),
    Practice.RULES: (RULE_WOULD_CONFLICT,),
}
"""The findings that fail each item of the checklist."""


def simulate_node_failures(projected: Cluster) -> tuple[tuple[NodeLoss, ...], tuple[Finding, ...]]:
    """Simulate the failure of each node in turn. Return the outcomes, and the findings of all simulations."""
    outcomes: list[NodeLoss] = []
    found: list[Finding] = []
    without_node: list[str] = []
    replicas = replica_nodes(projected)
    for node in sorted(projected.ha.available_nodes.or_else(())):
        report = simulate_scenario(projected, Scenario(lost=(node,)))
        managed = [guest for guest in report.guests if guest.under_ha]
        recovered = [guest for guest in managed if guest.fate is OutcomeKind.RECOVERED and guest.runs]
        stuck = [guest for guest in managed if guest.fate is OutcomeKind.STUCK]
        restarted = tuple(f"{guest.sid} -> {guest.target}" for guest in recovered)
        reasons = tuple((guest.sid, _stays_down(guest, replicas.get(guest.vmid, ()))) for guest in stuck)
        outcomes.append(NodeLoss(node, restarted, tuple(map(": ".join, reasons)), reasons))
        for finding in report.findings:
            if finding.code == GUESTS_WITHOUT_NODE:
                without_node += [guest.sid for guest in stuck]
            elif finding.code == NODE_WOULD_RUN_OUT_OF_MEMORY:
                found.append(replace(finding, message=f"if {node} fails, {finding.message}"))
            else:
                found.append(finding)
    if without_node:
        message = f"after a node failure, HA would find no suitable node for {listed(sorted(set(without_node)))}"
        found.append(GUESTS_WITHOUT_NODE.finding(projected.cluster or "cluster", message))
    return tuple(outcomes), tuple(found)


def _stays_down(guest: GuestForecast, replicas: Collection[str]) -> str:
    """Return why a guest stays down. Name its replicas, because HA may have chosen the only node without one."""
    where = f" (the guest is replicated to {', '.join(sorted(replicas))})" if replicas else ""
    return guest.why + where


def guests_to_start(cluster: Cluster, answers: HaAnswers) -> tuple[str, ...]:
    """Return the stopped guests that HA starts once they are added."""
    guests = selected_guests(cluster, answers.guests) if answers.start else ()
    return tuple(
        guest.sid for guest in guests if guest.state is not GuestState.RUNNING and not is_managed(cluster, guest)
    )


def guests_to_move(cluster: Cluster, projected: Cluster) -> tuple[str, ...]:
    """Return the guests that HA moves because of the planned rules, each with its estimated target."""
    before, after = (estimate_placement(state, state.ha).outcomes for state in (cluster, projected))
    return tuple(
        f"{sid} -> {outcome.target}"
        for sid, outcome in after.items()
        if outcome.kind is OutcomeKind.MOVES and outcome != before.get(sid)
    )


def checklist_findings(cluster: Cluster, plan: HaPlan, failure_findings: Sequence[Finding]) -> tuple[Finding, ...]:
    """Return the findings that belong to the checklist, the most severe first."""
    known = frozenset(code for codes in CODES.values() for code in codes)
    found = (finding for finding in _all(cluster, plan, failure_findings) if finding.code in known)
    return sort_by_severity({(finding.code, finding.subject): finding for finding in found}.values())


def _all(cluster: Cluster, plan: HaPlan, failure_findings: Sequence[Finding]) -> Iterator[Finding]:
    projected, ha = plan.projected, plan.projected.ha
    yield from architecture_findings(cluster, cluster.membership)
    yield from lrm_findings(cluster, ha)
    yield from conflict_findings(cluster.ha, ha)
    adding = [stage_procedure(stage) for stage in plan.stages if stage.kind is HaStageKind.ADD]
    of_new_guests = [finding for add in adding for finding in add.findings(cluster)]
    # The replicas are checked below, with the rules that the wizard adds.
    yield from (finding for finding in of_new_guests if finding.code != HA_NODE_WITHOUT_REPLICA)
    reported = {int(finding.subject) for finding in of_new_guests if finding.code == GUEST_BOUND_TO_ITS_NODE}
    yield from best_practice_findings(projected, reported=reported)
    yield from coverage_findings(projected.replication, ha, allowed_nodes_by_sid(ha), projected.cluster or "cluster")
    yield from failure_findings


def practices(found: Sequence[Finding]) -> tuple[PracticePoint, ...]:
    """Return the checklist. An item passes if none of its findings was raised."""
    raised = {finding.code for finding in found}
    return tuple(PracticePoint(practice, raised.isdisjoint(codes)) for practice, codes in CODES.items())


def blocking_keys(found: Sequence[Finding]) -> tuple[str, ...]:
    """Return ``CODE:SUBJECT`` of each finding that would make a command refuse."""
    return tuple(f"{finding.code}:{finding.subject}" for finding in found if finding.code in CODES[Practice.RULES])
