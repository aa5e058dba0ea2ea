"""The ways out of ``error`` and ``recovery``, and what each costs."""

from __future__ import annotations

from collections.abc import Iterator

from pvefleet.cluster.ha_status import RuleKind
from pvefleet.cluster.status import GuestState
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
    return (
        *found,
        _way(one, REMOVE, "take it out of HA: it stays as it is", "nobody restarts or recovers it any more"),
    )


def _way(one: Stranded, name: str, does: str, costs: str) -> Way:
    return Way(name, does, costs, f"fab ha.recover {one.guest.vmid} --way {name}")


def _of_error(one: Stranded) -> Iterator[Way]:
    vmid = one.guest.vmid
    if one.guest.state is GuestState.RUNNING:
        does = "take it out of HA and put it back: it runs on"
        yield _way(one, KEEP, does, "nothing; for half a minute nobody would recover it")
        if not one.astray:
            warning = shutdown_warning((one.sid,))
            does = "have HA shut it down and start it again"
            yield _way(one, RESTART, does, f"{warning}; it is down for a minute or more")
            does = "have HA shut it down, to mend it"
            yield _way(one, STOP, does, f"{warning}; it is down until fab ha.set {vmid} --state started")
    elif one.guest.state is GuestState.STOPPED:
        yield _way(one, RESTART, "have HA start it", "nothing; it fails again where the cause is still there")
        if not one.astray:
            does = "have HA forget the error and leave it off, to mend it"
            yield _way(one, STOP, does, f"it is down until fab ha.set {vmid} --state started")
    else:
        # HA would take a node for fenced whose agent was idle, and start the guest a second time.
        yield Way(
            "", f"bring {one.guest.node} back", f"{vmid} is as it is until then", f"fab node.evidence {one.guest.node}"
        )
        yield _past_ha(one)


def _of_recovery(facts: ClusterFacts, one: Stranded) -> Iterator[Way]:
    vmid, lost = one.guest.vmid, one.guest.node
    for node, state in sorted(one.ha.node_states.items()):
        if state == "maintenance":
            does = f"end the maintenance of {node}, if it may take it"
            yield Way("", does, "what has left it for that comes back, too", f"fab node.undrain {node}")
    does = f"bring {lost} back, or another node that may take it"
    yield Way("", does, "it is down until then; HA starts it by itself", f"fab node.evidence {lost}")
    if one.guest.state is GuestState.RUNNING:
        return
    wider = widening(facts, one)
    if wider and not wider.lacks:
        yield _way(one, WIDEN, "; ".join(map(_change, wider.changes)), _price(one, wider))
    yield _past_ha(one)
    does = f"have HA wait no longer: it stays on {lost}"
    yield _way(one, STOP, does, f"it is down until fab ha.set {vmid} --state started, also once {lost} is back")


def _past_ha(one: Stranded) -> Way:
    lost = one.guest.node
    command = f"fab guest.failover {lost} --guests {one.guest.vmid} --start all"
    costs = f"{lost} has to be proven off, and its last writes may be lost"
    return Way("", "start it elsewhere from a copy or shared disks", costs, command)


def _change(rule: RuleChange) -> str:
    what = f"{'group' if rule.before.type == RuleKind.GROUP else 'rule'} {rule.name}"
    if rule.after is None or rule.before.type == RuleKind.RESOURCE_AFFINITY:
        return f"switch {what} off: {told(rule.before)}"
    more = " if that can be" if rule.after.nodes == rule.before.nodes else ""
    return f"loosen {what}: {told(rule.after)}{more}"


def _price(one: Stranded, wider: Widening) -> str:
    lost = f", without what it wrote on {one.guest.node} since its last copy" if wider.loses else ""
    return f"it runs on {wider.target}{lost}; the rules stay so until you change them back"
