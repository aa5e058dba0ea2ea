"""Where HA's guests are against where rules and groups want them: satisfied, best effort, or violated.

PVE itself says of a rule only whether it can be followed at all. Whether it is followed is computed here, from the
place the manager has for each guest. Higher priorities are preferred; a guest that does not run violates nothing.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace

from pvefleet.cluster.ha_status import NodePriority, Placement, RuleKind, Verdict
from pvefleet.cluster.ha_view import HaView
from pvefleet.core.program import NAME
from pvefleet.ha.ha_conflicts import Constraint, Key, companions, conflicts, shortened

_PLACED = frozenset({"started", "request_stop", "freeze", "error", "migrate", "relocate"})
"""The manager's states in which a guest takes a place; in ``fence`` and ``recovery`` it is nowhere."""
_KINDS = frozenset({RuleKind.NODE_AFFINITY, RuleKind.RESOURCE_AFFINITY})
_AFFINITY = {"positive": True, "negative": False, None: True}
_WORST = (
    Verdict.VIOLATED,
    Verdict.UNKNOWN,
    Verdict.BEST_EFFORT,
    Verdict.SATISFIED,
    Verdict.NOT_RUNNING,
    Verdict.IGNORED,
    Verdict.DISABLED,
)
_MOST_REASONS = 5
_MOST_GUESTS = 4


@dataclass(frozen=True, slots=True)
class Judged:
    """A rule or group with its verdicts.

    Attributes:
        verdict: the worst over its guests.
        reasons: what makes it that.
        conflicts: why the manager drops it; empty where it does not.
        guests: verdict and reason by sid.
    """

    constraint: Constraint
    verdict: Verdict
    reasons: tuple[str, ...]
    conflicts: tuple[str, ...]
    guests: Mapping[str, Placement]


def worst(verdicts: Iterable[Verdict]) -> Verdict | None:
    """Return the verdict that stands for all, or None for none."""
    present = set(verdicts)
    return next((one for one in _WORST if one in present), None)


def constraints(view: HaView) -> tuple[Constraint, ...]:
    """Return the groups, then the rules, in the order of their files."""
    members: dict[str, list[str]] = defaultdict(list)
    for one in (view.resources or {}).values():
        if one.group:
            members[one.group].append(one.sid)
    groups = [
        Constraint(
            name=group.name,
            kind=RuleKind.GROUP,
            type="group",
            resources=tuple(members[group.name]),
            nodes=_nodes(group.nodes),
            strict=group.restricted,
            positive=True,
            affinity=None,
            disabled=False,
            failback=not group.nofailback,
            comment=group.comment,
        )
        for group in (view.groups or {}).values()
    ]
    rules = [
        Constraint(
            name=rule.id,
            kind=RuleKind(rule.type) if rule.type in _KINDS else RuleKind.OTHER,
            type=rule.type,
            resources=rule.resources,
            nodes=_nodes(rule.nodes),
            strict=rule.strict or rule.type == RuleKind.RESOURCE_AFFINITY,
            positive=_AFFINITY.get(rule.affinity),
            affinity=rule.affinity,
            disabled=rule.disabled,
            failback=None,
            comment=rule.comment,
        )
        for rule in view.rules or ()
    ]
    return (*groups, *rules)


def _nodes(nodes: Iterable[tuple[str, int | None]]) -> tuple[NodePriority, ...]:
    made = [NodePriority(node, priority or 0) for node, priority in nodes]
    return tuple(sorted(made, key=lambda one: (-one.priority, one.node)))


def judge(view: HaView) -> tuple[Judged, ...]:
    """Return every group and rule with its verdict."""
    every, dropped, bound = followed(view)
    return tuple(_judged(view, one, dropped.get(one.key, ()), bound.get(one.key, {})) for one in every)


def held(view: HaView) -> Mapping[str, frozenset[str]]:
    """Return the nodes to which strict rules and restricted groups hold a guest, by its sid; free ones are left out."""
    found: dict[str, frozenset[str]] = {}
    every, _, bound = followed(view)
    for one in every:
        if one.key in bound and one.strict and one.kind in (RuleKind.GROUP, RuleKind.NODE_AFFINITY):
            found |= dict.fromkeys((*one.resources, *bound[one.key]), one.wanted(view.nodes))
    return found


def followed(
    view: HaView,
) -> tuple[tuple[Constraint, ...], Mapping[Key, tuple[str, ...]], Mapping[Key, Mapping[str, str]]]:
    """Return all rules and groups; why the manager drops some; and the companions that those in force bind, too."""
    every = constraints(view)
    if view.reads_rules is False:
        # An old manager knows no rules; a new one turns groups into rules as it reads them.
        return every, {}, {one.key: {} for one in every if one.kind is RuleKind.GROUP}
    dropped = conflicts(every, view.node_states or None)
    return every, dropped, companions([one for one in every if not one.disabled and one.key not in dropped])


def _judged(view: HaView, one: Constraint, dropped: tuple[str, ...], bound: Mapping[str, str]) -> Judged:
    if one.disabled:
        return _all(one, Verdict.DISABLED)
    if one.kind is RuleKind.OTHER or one.positive is None:
        return _all(one, Verdict.UNKNOWN, (f"{NAME} does not support this rule type",))
    if one.kind is not RuleKind.GROUP and view.reads_rules is False:
        return _all(one, Verdict.IGNORED, ("the CRM master runs Proxmox VE 8, which does not support HA rules",))
    if dropped:
        return _all(one, Verdict.IGNORED, dropped, dropped)
    if one.kind is RuleKind.RESOURCE_AFFINITY:
        guests = _among(view, one, bound)
    else:
        guests = {sid: _on_nodes(view, one, sid) for sid in one.resources}
        guests |= {sid: _through(_on_nodes(view, one, sid), named) for sid, named in bound.items()}
    verdict = worst(place.verdict for place in guests.values()) or Verdict.NOT_RUNNING
    return Judged(one, verdict, _reasons(view, guests, verdict), (), guests)


def _through(place: Placement, named: str) -> Placement:
    """Say of a guest that the rule does not name why it is bound by it."""
    if place.verdict not in (Verdict.VIOLATED, Verdict.BEST_EFFORT):
        return place
    return replace(place, reason=f"{place.reason}, because it is kept together with {named}")


def _reasons(view: HaView, guests: Mapping[str, Placement], verdict: Verdict) -> tuple[str, ...]:
    reasons = [
        f"{sid} on {view.services[sid].node} {place.reason}" if sid in view.services else f"{sid} {place.reason}"
        for sid, place in guests.items()
        if place.verdict is verdict and place.reason
    ]
    if len(reasons) <= _MOST_REASONS:
        return tuple(reasons)
    return (*reasons[:_MOST_REASONS], f"and {len(reasons) - _MOST_REASONS} more")


def _all(one: Constraint, verdict: Verdict, reasons: tuple[str, ...] = (), dropped: tuple[str, ...] = ()) -> Judged:
    """Judge all guests of a rule alike."""
    reason = reasons[0] if reasons else ""
    guests = {sid: Placement(one.name, one.kind, verdict, reason) for sid in one.resources}
    return Judged(one, verdict, reasons, dropped, guests)


def _place(view: HaView, one: Constraint, sid: str) -> str | Placement:
    """Return the node where a guest takes a place, or the verdict on a guest that takes none."""
    resource, service = (view.resources or {}).get(sid), view.services.get(sid)
    if view.manager is None or view.resources is None:
        verdict, reason = Verdict.UNKNOWN, "has an unknown HA state"
    elif resource is None and service is None:
        verdict, reason = Verdict.NOT_RUNNING, "is not an HA resource"
    elif resource is not None and resource.state == "ignored":
        verdict, reason = Verdict.IGNORED, "is ignored by HA"
    elif service is None:
        verdict, reason = Verdict.NOT_RUNNING, "is not managed by the CRM yet"
    elif service.state not in _PLACED:
        verdict, reason = Verdict.NOT_RUNNING, "is not running"
    else:
        return service.node
    return Placement(one.name, one.kind, verdict, reason)


def _on_nodes(view: HaView, one: Constraint, sid: str) -> Placement:
    place = _place(view, one, sid)
    if isinstance(place, Placement):
        return place
    verdict, reason = _on_node(view, one, sid, place)
    return Placement(one.name, one.kind, verdict, reason)


def _on_node(view: HaView, one: Constraint, sid: str, node: str) -> tuple[Verdict, str]:
    named = {each.node: each.priority for each in one.nodes}
    outside = Verdict.VIOLATED if one.strict else Verdict.BEST_EFFORT
    if one.positive is False:
        if node not in named:
            return Verdict.SATISFIED, ""
        return outside, f"should not run on {', '.join(named)}"
    top = [each for each in named if named[each] == max(named.values(), default=0)]
    if node in top:
        return Verdict.SATISFIED, ""
    if node not in named and one.strict:
        return Verdict.VIOLATED, f"is restricted to {', '.join(named)}{_moving(view, sid)}"
    return Verdict.BEST_EFFORT, _why_not_there(view, one, sid, top)


def _why_not_there(view: HaView, one: Constraint, sid: str, top: Sequence[str]) -> str:
    preferred = " or ".join(top)
    service = view.services[sid]
    if service.target in top:
        return f"is migrating to {service.target}"
    if view.available is None:
        return f"prefers {preferred}"
    if not view.available.intersection(top):
        return f"prefers {preferred}, which is not available"
    resource = (view.resources or {}).get(sid)
    if one.failback is False or (resource and resource.failback is False):
        return f"prefers {preferred}, which is available, but failback is disabled"
    return f"prefers {preferred}, which is available"


def _moving(view: HaView, sid: str) -> str:
    target = view.services[sid].target
    return f" (migrating to {target})" if target else ""


def _among(view: HaView, one: Constraint, bound: Mapping[str, str]) -> dict[str, Placement]:
    """Judge guests among themselves: those that take a place must share it, or must not."""
    made: dict[str, Placement] = {}
    at: dict[str, list[str]] = defaultdict(list)
    for sid in (*one.resources, *bound):
        place = _place(view, one, sid)
        if isinstance(place, Placement):
            made[sid] = place
        else:
            at[place].append(sid)
    for node, sids in at.items():
        if one.positive:
            others = [f"{shortened(theirs)} on {there}" for there, theirs in sorted(at.items()) if there != node]
            apart = "; ".join(others[:_MOST_GUESTS]) + ("; and others" if len(others) > _MOST_GUESTS else "")
            reasons = dict.fromkeys(sids, f"must be together with {apart}" if others else "")
        else:
            reasons = {
                sid: f"must not share a node with {shortened(same)}"
                for sid, same in _rivals(sids, bound).items()
                if same
            }
        for sid in sids:
            reason = reasons.get(sid, "")
            verdict = Verdict.VIOLATED if reason else Verdict.SATISFIED
            made[sid] = Placement(one.name, one.kind, verdict, reason + _moving(view, sid) if reason else "")
    return made


def _rivals(sids: Sequence[str], bound: Mapping[str, str]) -> Mapping[str, Sequence[str]]:
    """Return those of some guests from which each must be apart.

    The companions of a guest that the rule names must be apart from the other guests that it names, as that one is.
    """
    named = [sid for sid in sids if sid not in bound]
    found = {sid: [other for other in sids if sid not in (other, bound.get(other))] for sid in named}
    return found | {sid: [other for other in named if other != bound[sid]] for sid in sids if sid in bound}
