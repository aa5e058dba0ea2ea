"""The methods to recover an HA resource from ``error`` or ``recovery``, and the impact of each."""

from __future__ import annotations

from collections.abc import Iterator

from pvefleet.cluster.ha_status import RuleKind
from pvefleet.cluster.status import GuestState
from pvefleet.core.program import PROGRAM
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.ha.forced_stop import shutdown_warning
from pvefleet.ha.recover_report import Way
from pvefleet.ha.rule_steps import RuleChange, told
from pvefleet.ha.stranded import Stranded, Trouble, Widening, widening

KEEP, RESTART, STOP, WIDEN, REMOVE = "keep", "restart", "stop", "widen", "remove"


def ways(facts: ClusterFacts, one: Stranded) -> tuple[Way, ...]:
    """Return the recovery methods for a resource, the least disruptive first; none if it needs no recovery."""
    if one.trouble is None:
        return ()
    methods = _of_error(one) if one.trouble is Trouble.ERROR else _of_recovery(facts, one)
    action = "remove the guest from HA without starting or stopping it"
    return (*methods, _way(one, REMOVE, action, "HA no longer restarts or recovers the guest"))


def _way(one: Stranded, name: str, does: str, costs: str) -> Way:
    return Way(name, does, costs, f"{PROGRAM} ha.recover {one.guest.vmid} --way {name}")


def _of_error(one: Stranded) -> Iterator[Way]:
    vmid, node = one.guest.vmid, one.guest.node
    down = f"the guest stays down until you run {PROGRAM} ha.set {vmid} --state started"
    if one.guest.state is GuestState.RUNNING:
        action = "remove the guest from HA and add it again; the guest keeps running"
        yield _way(one, KEEP, action, "no downtime; no HA protection for about 30 s")
        if not one.astray:
            warning = shutdown_warning((one.sid,))
            action = "shut the guest down and start it again through HA"
            yield _way(one, RESTART, action, f"downtime of a minute or more; {warning}")
            yield _way(one, STOP, "shut the guest down through HA, so that you can repair it", f"{warning}; {down}")
    elif one.guest.state is GuestState.STOPPED:
        action = "clear the error state and start the guest through HA"
        yield _way(one, RESTART, action, "none; the start fails again unless the cause is fixed")
        if not one.astray:
            yield _way(one, STOP, "clear the error state and leave the guest stopped for repair", down)
    else:
        # HA would consider a node with an idle LRM fenced, and would start the guest a second time.
        impact = f"guest {vmid} stays in its current state until {node} is back"
        yield Way("", f"bring {node} back online", impact, f"{PROGRAM} node.evidence {node}")
        yield _past_ha(one)


def _of_recovery(facts: ClusterFacts, one: Stranded) -> Iterator[Way]:
    vmid, lost = one.guest.vmid, one.guest.node
    for node, state in sorted(one.ha.node_states.items()):
        if state == "maintenance":
            action = f"disable maintenance mode on {node}, if the HA rules allow that node"
            yield Way("", action, f"the guests drained from {node} also move back", f"{PROGRAM} node.undrain {node}")
    action = f"bring {lost}, or another node that the HA rules allow, back online"
    impact = "the guest stays down until then; HA starts it automatically"
    yield Way("", action, impact, f"{PROGRAM} node.evidence {lost}")
    if one.guest.state is GuestState.RUNNING:
        return
    relaxation = widening(facts, one)
    if relaxation and not relaxation.lacks:
        yield _way(one, WIDEN, "; ".join(map(_change, relaxation.changes)), widening_impact(one, relaxation))
    yield _past_ha(one)
    impact = f"even when {lost} is back, the guest stays down until you run {PROGRAM} ha.set {vmid} --state started"
    yield _way(one, STOP, f"cancel the recovery and leave the guest stopped on {lost}", impact)


def _past_ha(one: Stranded) -> Way:
    lost = one.guest.node
    command = f"{PROGRAM} guest.failover {lost} --guests {one.guest.vmid} --start all"
    impact = f"{lost} must be confirmed down; unreplicated data may be lost"
    return Way("", "fail the guest over manually, from a replica or shared storage", impact, command)


def _change(rule: RuleChange) -> str:
    label = f"HA {'group' if rule.before.type == RuleKind.GROUP else 'rule'} {rule.name}"
    if rule.after is None or rule.before.type == RuleKind.RESOURCE_AFFINITY:
        return f"disable {label} ({told(rule.before)})"
    if rule.after.nodes == rule.before.nodes:
        return f"make {label} non-strict: {told(rule.after)}"
    return f"add a node to {label}: {told(rule.after)}"


def widening_impact(one: Stranded, wider: Widening) -> str:
    """Describe where the guest starts once its rules are relaxed, and which data it loses."""
    lost = f" from its replica and loses the unreplicated data on {one.guest.node}" if wider.loses else ""
    return f"{one.sid} starts on {wider.target}{lost}; the rule change stays until you revert it"
