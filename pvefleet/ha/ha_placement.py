"""The compliance of HA resources with their rules and groups: satisfied, best effort, or violated.

Proxmox VE reports only whether a rule is feasible. Whether it is satisfied is computed here, from each resource's node
in the manager status. Higher priorities are preferred, and a guest that is not running violates no rule.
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
"""The CRM states in which a resource occupies a node. In ``fence`` and ``recovery`` it occupies none."""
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
    """The evaluation of a rule or group.

    Attributes:
        verdict: the worst verdict among its resources.
        reasons: the explanations of the verdict.
        conflicts: the reasons why the CRM drops the rule; empty if it does not.
        guests: the verdict and reason for each resource, by resource ID.
    """

    constraint: Constraint
    verdict: Verdict
    reasons: tuple[str, ...]
    conflicts: tuple[str, ...]
    guests: Mapping[str, Placement]


def worst(verdicts: Iterable[Verdict]) -> Verdict | None:
    """Return the worst of *verdicts*, or None if there are none."""
    present = set(verdicts)
    return next((verdict for verdict in _WORST if verdict in present), None)


def constraints(view: HaView) -> tuple[Constraint, ...]:
    """Return the groups, then the rules, in the order of their files."""
    members: dict[str, list[str]] = defaultdict(list)
    for resource in (view.resources or {}).values():
        if resource.group:
            members[resource.group].append(resource.sid)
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
    priorities = [NodePriority(node, priority or 0) for node, priority in nodes]
    return tuple(sorted(priorities, key=lambda entry: (-entry.priority, entry.node)))


def judge(view: HaView) -> tuple[Judged, ...]:
    """Evaluate every group and rule."""
    all_rules, dropped, bound = followed(view)
    return tuple(_judged(view, rule, dropped.get(rule.key, ()), bound.get(rule.key, {})) for rule in all_rules)


def held(view: HaView) -> Mapping[str, frozenset[str]]:
    """Map each resource that a strict rule or restricted group applies to, by ID, to the nodes where it may run."""
    allowed: dict[str, frozenset[str]] = {}
    all_rules, _, bound = followed(view)
    for rule in all_rules:
        if rule.key in bound and rule.strict and rule.kind in (RuleKind.GROUP, RuleKind.NODE_AFFINITY):
            allowed |= dict.fromkeys((*rule.resources, *bound[rule.key]), rule.wanted(view.nodes))
    return allowed


def followed(
    view: HaView,
) -> tuple[tuple[Constraint, ...], Mapping[Key, tuple[str, ...]], Mapping[Key, Mapping[str, str]]]:
    """Return all rules and groups, the conflicts of those that the CRM drops, and the companions of the active ones."""
    all_rules = constraints(view)
    if view.reads_rules is False:
        # An old CRM does not support rules. A new CRM converts groups into rules when it reads them.
        return all_rules, {}, {rule.key: {} for rule in all_rules if rule.kind is RuleKind.GROUP}
    dropped = conflicts(all_rules, view.node_states or None)
    return all_rules, dropped, companions([rule for rule in all_rules if not rule.disabled and rule.key not in dropped])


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
    verdict = worst(placement.verdict for placement in guests.values()) or Verdict.NOT_RUNNING
    return Judged(one, verdict, _reasons(view, guests, verdict), (), guests)


def _through(place: Placement, named: str) -> Placement:
    """Add to the reason why the rule applies to a resource that it does not list."""
    if place.verdict not in (Verdict.VIOLATED, Verdict.BEST_EFFORT):
        return place
    return replace(place, reason=f"{place.reason}, because it is kept together with {named}")


def _reasons(view: HaView, guests: Mapping[str, Placement], verdict: Verdict) -> tuple[str, ...]:
    reasons = [
        f"{sid} on {view.services[sid].node} {placement.reason}"
        if sid in view.services
        else f"{sid} {placement.reason}"
        for sid, placement in guests.items()
        if placement.verdict is verdict and placement.reason
    ]
    if len(reasons) <= _MOST_REASONS:
        return tuple(reasons)
    return (*reasons[:_MOST_REASONS], f"and {len(reasons) - _MOST_REASONS} more")


def _all(one: Constraint, verdict: Verdict, reasons: tuple[str, ...] = (), dropped: tuple[str, ...] = ()) -> Judged:
    """Return an evaluation that gives all resources of the rule the same verdict."""
    reason = reasons[0] if reasons else ""
    guests = {sid: Placement(one.name, one.kind, verdict, reason) for sid in one.resources}
    return Judged(one, verdict, reasons, dropped, guests)


def _place(view: HaView, one: Constraint, sid: str) -> str | Placement:
    """Return the node that the resource occupies or, if it occupies none, its final ``Placement``."""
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
    named = {entry.node: entry.priority for entry in one.nodes}
    outside = Verdict.VIOLATED if one.strict else Verdict.BEST_EFFORT
    if one.positive is False:
        if node not in named:
            return Verdict.SATISFIED, ""
        return outside, f"should not run on {', '.join(named)}"
    top = [name for name in named if named[name] == max(named.values(), default=0)]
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
    """Evaluate a resource affinity rule: the resources that occupy a node must share it, or must not."""
    placements: dict[str, Placement] = {}
    sids_by_node: dict[str, list[str]] = defaultdict(list)
    for sid in (*one.resources, *bound):
        place = _place(view, one, sid)
        if isinstance(place, Placement):
            placements[sid] = place
        else:
            sids_by_node[place].append(sid)
    for node, sids in sids_by_node.items():
        if one.positive:
            others = [
                f"{shortened(other_sids)} on {other_node}"
                for other_node, other_sids in sorted(sids_by_node.items())
                if other_node != node
            ]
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
            placements[sid] = Placement(one.name, one.kind, verdict, reason + _moving(view, sid) if reason else "")
    return placements


def _rivals(sids: Sequence[str], bound: Mapping[str, str]) -> Mapping[str, Sequence[str]]:
    """Map each resource in *sids* to the others in *sids* from which it must be kept apart.

    The companions of a listed resource must be apart from the rule's other resources, like that resource itself.
    """
    named = [sid for sid in sids if sid not in bound]
    rivals = {sid: [other for other in sids if sid not in (other, bound.get(other))] for sid in named}
    return rivals | {sid: [other for other in named if other != bound[sid]] for sid in sids if sid in bound}
