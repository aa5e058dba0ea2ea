"""The compliance of HA resources with their rules and groups: satisfied, best effort, or violated.

Proxmox VE reports only whether a rule is feasible. Whether it is satisfied is computed here, from each resource's node
in the manager status. Higher priorities are preferred, and a guest that is not running violates no rule.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace

from pvefleet.core.program import NAME
from pvefleet.features.ha.report import Compliance, Placement
from pvefleet.model.ha.rule_conflicts import Constraint, abbreviate_names
from pvefleet.model.ha.rule_kinds import RuleKind
from pvefleet.model.ha.rules import resolve_rules
from pvefleet.model.ha.state import HaModel

_OCCUPYING_STATES = frozenset({"started", "request_stop", "freeze", "error", "migrate", "relocate"})
"""The CRM states in which a resource occupies a node. In ``fence`` and ``recovery`` it occupies none."""
_WORST_FIRST = (
    Compliance.VIOLATED,
    Compliance.UNKNOWN,
    Compliance.BEST_EFFORT,
    Compliance.SATISFIED,
    Compliance.NOT_RUNNING,
    Compliance.IGNORED,
    Compliance.DISABLED,
)
_MAX_REASONS = 5
_MAX_GUESTS = 4


@dataclass(frozen=True, slots=True)
class RuleEvaluation:
    """The evaluation of a rule or group.

    Attributes:
        verdict: the worst verdict among its resources.
        reasons: the explanations of the verdict.
        conflicts: the reasons why the CRM drops the rule; empty if it does not.
        guests: the verdict and reason for each resource, by resource ID.
    """

    constraint: Constraint
    verdict: Compliance
    reasons: tuple[str, ...]
    conflicts: tuple[str, ...]
    guests: Mapping[str, Placement]


def worst_compliance(verdicts: Iterable[Compliance]) -> Compliance | None:
    """Return the worst of *verdicts*, or None if there are none."""
    present = set(verdicts)
    return next((verdict for verdict in _WORST_FIRST if verdict in present), None)


def evaluate_rules(view: HaModel) -> tuple[RuleEvaluation, ...]:
    """Evaluate every group and rule."""
    all_rules, dropped, bound = resolve_rules(view)
    return tuple(_evaluate_rule(view, rule, dropped.get(rule.key, ()), bound.get(rule.key, {})) for rule in all_rules)


def _evaluate_rule(
    view: HaModel, rule: Constraint, dropped: tuple[str, ...], companion_of: Mapping[str, str]
) -> RuleEvaluation:
    if rule.disabled:
        return _uniform_evaluation(rule, Compliance.DISABLED)
    if rule.kind is RuleKind.OTHER or rule.positive is None:
        return _uniform_evaluation(rule, Compliance.UNKNOWN, (f"{NAME} does not support this rule type",))
    if rule.kind is not RuleKind.GROUP and view.master_uses_rules is False:
        return _uniform_evaluation(
            rule, Compliance.IGNORED, ("the CRM master runs Proxmox VE 8, which does not support HA rules",)
        )
    if dropped:
        return _uniform_evaluation(rule, Compliance.IGNORED, dropped, dropped)
    if rule.kind is RuleKind.RESOURCE_AFFINITY:
        guests = _evaluate_resource_affinity(view, rule, companion_of)
    else:
        guests = {sid: _evaluate_node_affinity(view, rule, sid) for sid in rule.resources}
        guests |= {
            sid: _with_companion_reason(_evaluate_node_affinity(view, rule, sid), named)
            for sid, named in companion_of.items()
        }
    verdict = worst_compliance(placement.verdict for placement in guests.values()) or Compliance.NOT_RUNNING
    return RuleEvaluation(rule, verdict, _reasons(view, guests, verdict), (), guests)


def _with_companion_reason(placement: Placement, named: str) -> Placement:
    """Add to the reason why the rule applies to a resource that it does not list."""
    if placement.verdict not in (Compliance.VIOLATED, Compliance.BEST_EFFORT):
        return placement
    return replace(placement, reason=f"{placement.reason}, because it is kept together with {named}")


def _reasons(view: HaModel, guests: Mapping[str, Placement], verdict: Compliance) -> tuple[str, ...]:
    reasons = [
        f"{sid} on {view.services[sid].node} {placement.reason}"
        if sid in view.services
        else f"{sid} {placement.reason}"
        for sid, placement in guests.items()
        if placement.verdict is verdict and placement.reason
    ]
    if len(reasons) <= _MAX_REASONS:
        return tuple(reasons)
    return (*reasons[:_MAX_REASONS], f"and {len(reasons) - _MAX_REASONS} more")


def _uniform_evaluation(
    rule: Constraint, verdict: Compliance, reasons: tuple[str, ...] = (), dropped: tuple[str, ...] = ()
) -> RuleEvaluation:
    """Return an evaluation that gives all resources of the rule the same verdict."""
    reason = reasons[0] if reasons else ""
    guests = {sid: Placement(rule.name, rule.kind, verdict, reason) for sid in rule.resources}
    return RuleEvaluation(rule, verdict, reasons, dropped, guests)


def _occupied_node(view: HaModel, rule: Constraint, sid: str) -> str | Placement:
    """Return the node that the resource occupies or, if it occupies none, its final ``Placement``."""
    resource, service = view.resources.or_else({}).get(sid), view.services.get(sid)
    if view.manager is None or not view.resources.is_read:
        verdict, reason = Compliance.UNKNOWN, "has an unknown HA state"
    elif resource is None and service is None:
        verdict, reason = Compliance.NOT_RUNNING, "is not an HA resource"
    elif resource is not None and resource.state == "ignored":
        verdict, reason = Compliance.IGNORED, "is ignored by HA"
    elif service is None:
        verdict, reason = Compliance.NOT_RUNNING, "is not managed by the CRM yet"
    elif service.state not in _OCCUPYING_STATES:
        verdict, reason = Compliance.NOT_RUNNING, "is not running"
    else:
        return service.node
    return Placement(rule.name, rule.kind, verdict, reason)


def _evaluate_node_affinity(view: HaModel, rule: Constraint, sid: str) -> Placement:
    place = _occupied_node(view, rule, sid)
    if isinstance(place, Placement):
        return place
    verdict, reason = _compliance_on_node(view, rule, sid, place)
    return Placement(rule.name, rule.kind, verdict, reason)


def _compliance_on_node(view: HaModel, rule: Constraint, sid: str, node: str) -> tuple[Compliance, str]:
    named = {entry.node: entry.priority for entry in rule.nodes}
    outside = Compliance.VIOLATED if rule.strict else Compliance.BEST_EFFORT
    if rule.positive is False:
        if node not in named:
            return Compliance.SATISFIED, ""
        return outside, f"should not run on {', '.join(named)}"
    top = [name for name in named if named[name] == max(named.values(), default=0)]
    if node in top:
        return Compliance.SATISFIED, ""
    if node not in named and rule.strict:
        return Compliance.VIOLATED, f"is restricted to {', '.join(named)}{_migration_suffix(view, sid)}"
    return Compliance.BEST_EFFORT, _why_not_on_preferred(view, rule, sid, top)


def _why_not_on_preferred(view: HaModel, rule: Constraint, sid: str, top: Sequence[str]) -> str:
    preferred = " or ".join(top)
    service = view.services[sid]
    if service.target in top:
        return f"is migrating to {service.target}"
    if not view.available_nodes.is_read:
        return f"prefers {preferred}"
    if not view.available_nodes.value.intersection(top):
        return f"prefers {preferred}, which is not available"
    resource = view.resources.value.get(sid)
    if rule.failback is False or (resource and resource.failback is False):
        return f"prefers {preferred}, which is available, but failback is disabled"
    return f"prefers {preferred}, which is available"


def _migration_suffix(view: HaModel, sid: str) -> str:
    target = view.services[sid].target
    return f" (migrating to {target})" if target else ""


def _evaluate_resource_affinity(
    view: HaModel, rule: Constraint, companion_of: Mapping[str, str]
) -> dict[str, Placement]:
    """Evaluate a resource affinity rule: the resources that occupy a node must share it, or must not."""
    placements: dict[str, Placement] = {}
    sids_by_node: dict[str, list[str]] = defaultdict(list)
    for sid in (*rule.resources, *companion_of):
        place = _occupied_node(view, rule, sid)
        if isinstance(place, Placement):
            placements[sid] = place
        else:
            sids_by_node[place].append(sid)
    for node, sids in sids_by_node.items():
        if rule.positive:
            others = [
                f"{abbreviate_names(other_sids)} on {other_node}"
                for other_node, other_sids in sorted(sids_by_node.items())
                if other_node != node
            ]
            apart = "; ".join(others[:_MAX_GUESTS]) + ("; and others" if len(others) > _MAX_GUESTS else "")
            reasons = dict.fromkeys(sids, f"must be together with {apart}" if others else "")
        else:
            reasons = {
                sid: f"must not share a node with {abbreviate_names(same)}"
                for sid, same in _kept_apart_from(sids, companion_of).items()
                if same
            }
        for sid in sids:
            reason = reasons.get(sid, "")
            verdict = Compliance.VIOLATED if reason else Compliance.SATISFIED
            placements[sid] = Placement(
                rule.name, rule.kind, verdict, reason + _migration_suffix(view, sid) if reason else ""
            )
    return placements


def _kept_apart_from(sids: Sequence[str], companion_of: Mapping[str, str]) -> Mapping[str, Sequence[str]]:
    """Map each resource in *sids* to the others in *sids* from which it must be kept apart.

    The companions of a listed resource must be apart from the rule's other resources, like that resource itself.
    """
    named = [sid for sid in sids if sid not in companion_of]
    rivals = {sid: [other for other in sids if sid not in (other, companion_of.get(other))] for sid in named}
    return rivals | {
        sid: [other for other in named if other != companion_of[sid]] for sid in sids if sid in companion_of
    }
