"""The ways out of ``error`` and ``recovery``, and what each costs."""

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
    """Return the ways out for a guest, the one that costs least first; none where it is in no trouble."""
    if one.trouble is None:
        return ()
    found = _of_error(one) if one.trouble is Trouble.ERROR else _of_recovery(facts, one)
    does = "remove the guest from HA without starting or stopping it"
    return (*found, _way(one, REMOVE, does, "HA no longer restarts or recovers the guest"))


def _way(one: Stranded, name: str, does: str, costs: str) -> Way:
    return Way(name, does, costs, f"{PROGRAM} ha.recover {one.guest.vmid} --way {name}")


def _of_error(one: Stranded) -> Iterator[Way]:
    vmid, node = one.guest.vmid, one.guest.node
    down = f"the guest stays down until you run {PROGRAM} ha.set {vmid} --state started"
    if one.guest.state is GuestState.RUNNING:
        does = "remove the guest from HA and add it again; the guest keeps running"
        yield _way(one, KEEP, does, "no downtime; no HA protection for about 30 s")
        if not one.astray:
            warning = shutdown_warning((one.sid,))
            does = "shut the guest down and start it again through HA"
            yield _way(one, RESTART, does, f"downtime of a minute or more; {warning}")
            yield _way(one, STOP, "shut the guest down through HA, so that you can repair it", f"{warning}; {down}")
    elif one.guest.state is GuestState.STOPPED:
        does = "clear the error state and start the guest through HA"
        yield _way(one, RESTART, does, "none; the start fails again unless the cause is fixed")
        if not one.astray:
            yield _way(one, STOP, "clear the error state and leave the guest stopped for repair", down)
    else:
        # HA would take a node for fenced whose agent was idle, and start the guest a second time.
        costs = f"guest {vmid} stays in its current state until {node} is back"
        yield Way("", f"bring {node} back online", costs, f"{PROGRAM} node.evidence {node}")
        yield _past_ha(one)


def _of_recovery(facts: ClusterFacts, one: Stranded) -> Iterator[Way]:
    vmid, lost = one.guest.vmid, one.guest.node
    for node, state in sorted(one.ha.node_states.items()):
        if state == "maintenance":
            does = f"disable maintenance mode on {node}, if the HA rules allow that node"
            yield Way("", does, f"the guests drained from {node} also move back", f"{PROGRAM} node.undrain {node}")
    does = f"bring {lost}, or another node that the HA rules allow, back online"
    costs = "the guest stays down until then; HA starts it automatically"
    yield Way("", does, costs, f"{PROGRAM} node.evidence {lost}")
    if one.guest.state is GuestState.RUNNING:
        return
    wider = widening(facts, one)
    if wider and not wider.lacks:
        yield _way(one, WIDEN, "; ".join(map(_change, wider.changes)), widening_impact(one, wider))
    yield _past_ha(one)
    costs = f"even when {lost} is back, the guest stays down until you run {PROGRAM} ha.set {vmid} --state started"
    yield _way(one, STOP, f"cancel the recovery and leave the guest stopped on {lost}", costs)


def _past_ha(one: Stranded) -> Way:
    lost = one.guest.node
    command = f"{PROGRAM} guest.failover {lost} --guests {one.guest.vmid} --start all"
    costs = f"{lost} must be confirmed down; unreplicated data may be lost"
    return Way("", "fail the guest over manually, from a replica or shared storage", costs, command)


def _change(rule: RuleChange) -> str:
    what = f"HA {'group' if rule.before.type == RuleKind.GROUP else 'rule'} {rule.name}"
    if rule.after is None or rule.before.type == RuleKind.RESOURCE_AFFINITY:
        return f"disable {what} ({told(rule.before)})"
    if rule.after.nodes == rule.before.nodes:
        return f"make {what} non-strict: {told(rule.after)}"
    return f"add a node to {what}: {told(rule.after)}"


def widening_impact(one: Stranded, wider: Widening) -> str:
    """Return where the guest starts once its rules are relaxed, and which data it loses."""
    lost = f" from its replica and loses the unreplicated data on {one.guest.node}" if wider.loses else ""
    return f"{one.sid} starts on {wider.target}{lost}; the rule change stays until you revert it"
