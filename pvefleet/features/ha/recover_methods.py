"""The methods to recover an HA resource from ``error`` or ``recovery``, and the impact of each."""

from __future__ import annotations

from collections.abc import Iterator

from pvefleet.core.program import PROGRAM
from pvefleet.core.task_call import TaskCall
from pvefleet.features.ha.forced_stop import shutdown_warning
from pvefleet.features.ha.recover_diagnosis import RuleRelaxation, StuckResource, smallest_relaxation
from pvefleet.features.ha.recover_report import HaRecoveryMethod
from pvefleet.features.ha.rule_steps import RuleChange, describe_rule
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests.guest import GuestState
from pvefleet.model.ha.rule_kinds import RuleKind

KEEP, RESTART, STOP, WIDEN, REMOVE = "keep", "restart", "stop", "widen", "remove"


def recovery_methods(cluster: Cluster, resource: StuckResource) -> tuple[HaRecoveryMethod, ...]:
    """Return the recovery methods for a resource, the least disruptive first; none if it needs no recovery."""
    if not resource.is_stuck:
        return ()
    methods = _methods_for_error(resource) if resource.state == "error" else _methods_for_recovery(cluster, resource)
    action = "remove the guest from HA without starting or stopping it"
    return (*methods, _method(resource, REMOVE, action, "HA no longer restarts or recovers the guest"))


def _method(resource: StuckResource, name: str, action: str, impact: str) -> HaRecoveryMethod:
    return HaRecoveryMethod(name, action, impact, TaskCall("ha.recover", resource.guest.vmid, "--way", name))


def _methods_for_error(resource: StuckResource) -> Iterator[HaRecoveryMethod]:
    vmid, node = resource.guest.vmid, resource.guest.node
    down = f"the guest stays down until you run {PROGRAM} ha.set {vmid} --state started"
    if resource.guest.state is GuestState.RUNNING:
        action = "remove the guest from HA and add it again; the guest keeps running"
        yield _method(resource, KEEP, action, "no downtime; no HA protection for about 30 s")
        if not resource.is_misplaced:
            warning = shutdown_warning((resource.sid,))
            action = "shut the guest down and start it again through HA"
            yield _method(resource, RESTART, action, f"downtime of a minute or more; {warning}")
            yield _method(
                resource, STOP, "shut the guest down through HA, so that you can repair it", f"{warning}; {down}"
            )
    elif resource.guest.state is GuestState.STOPPED:
        action = "clear the error state and start the guest through HA"
        yield _method(resource, RESTART, action, "none; the start fails again unless the cause is fixed")
        if not resource.is_misplaced:
            yield _method(resource, STOP, "clear the error state and leave the guest stopped for repair", down)
    else:
        # HA would consider a node with an idle LRM fenced, and would start the guest a second time.
        impact = f"guest {vmid} stays in its current state until {node} is back"
        yield HaRecoveryMethod("", f"bring {node} back online", impact, TaskCall("node.evidence", node))
        yield _manual_failover_method(resource)


def _methods_for_recovery(cluster: Cluster, resource: StuckResource) -> Iterator[HaRecoveryMethod]:
    vmid, lost = resource.guest.vmid, resource.guest.node
    for node, state in sorted(cluster.ha.node_states.items()):
        if state == "maintenance":
            action = f"disable maintenance mode on {node}, if the HA rules allow that node"
            yield HaRecoveryMethod(
                "", action, f"the guests drained from {node} also move back", TaskCall("node.undrain", node)
            )
    action = f"bring {lost}, or another node that the HA rules allow, back online"
    impact = "the guest stays down until then; HA starts it automatically"
    yield HaRecoveryMethod("", action, impact, TaskCall("node.evidence", lost))
    if resource.guest.state is GuestState.RUNNING:
        return
    relaxation = smallest_relaxation(cluster, resource)
    if relaxation and not relaxation.blocker:
        action = "; ".join(map(_describe_rule_change, relaxation.changes))
        yield _method(resource, WIDEN, action, relaxation_impact(resource, relaxation))
    yield _manual_failover_method(resource)
    impact = f"even when {lost} is back, the guest stays down until you run {PROGRAM} ha.set {vmid} --state started"
    yield _method(resource, STOP, f"cancel the recovery and leave the guest stopped on {lost}", impact)


def _manual_failover_method(resource: StuckResource) -> HaRecoveryMethod:
    lost = resource.guest.node
    command = TaskCall("guest.failover", lost, "--guests", resource.guest.vmid)
    impact = f"{lost} must be confirmed down; unreplicated data may be lost"
    return HaRecoveryMethod("", "fail the guest over manually, from a replica or shared storage", impact, command)


def _describe_rule_change(rule: RuleChange) -> str:
    label = f"HA {'group' if rule.before.is_group else 'rule'} {rule.name}"
    if rule.after is None or rule.before.type == RuleKind.RESOURCE_AFFINITY:
        return f"disable {label} ({describe_rule(rule.before)})"
    if rule.after.nodes == rule.before.nodes:
        return f"make {label} non-strict: {describe_rule(rule.after)}"
    return f"add a node to {label}: {describe_rule(rule.after)}"


def relaxation_impact(resource: StuckResource, relaxation: RuleRelaxation) -> str:
    """Describe where the guest starts once its rules are relaxed, and which data it loses."""
    lost = (
        f" from its replica and loses the unreplicated data on {resource.guest.node}" if relaxation.loses_data else ""
    )
    return f"{resource.sid} starts on {relaxation.target}{lost}; the rule change stays until you revert it"
