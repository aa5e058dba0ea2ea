"""The HA groups and rules as constraints, and which of them the CRM applies."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from pvefleet.core.grouping import grouped
from pvefleet.model.ha.rule_conflicts import Constraint, RuleKey, companions_of_rules, find_rule_conflicts
from pvefleet.model.ha.rule_kinds import NodePriority, RuleKind
from pvefleet.model.ha.state import HaModel

_KINDS = frozenset({RuleKind.NODE_AFFINITY, RuleKind.RESOURCE_AFFINITY})
_AFFINITY = {"positive": True, "negative": False, None: True}


def group_members(view: HaModel) -> Mapping[str, list[str]]:
    """Return the IDs of the resources that refer to each group, whether or not that group exists."""
    return grouped((resource.group, resource.sid) for resource in view.resources.or_else({}).values() if resource.group)


def all_constraints(view: HaModel) -> tuple[Constraint, ...]:
    """Return the groups, then the rules, in the order of their files."""
    members = group_members(view)
    groups = [
        Constraint(
            name=group.name,
            kind=RuleKind.GROUP,
            type="group",
            resources=tuple(members.get(group.name, ())),
            nodes=_sorted_priorities(group.nodes),
            strict=group.restricted,
            positive=True,
            affinity=None,
            disabled=False,
            failback=not group.nofailback,
            comment=group.comment,
        )
        for group in view.groups.or_else({}).values()
    ]
    rules = [
        Constraint(
            name=rule.id,
            kind=RuleKind(rule.type) if rule.type in _KINDS else RuleKind.OTHER,
            type=rule.type,
            resources=rule.resources,
            nodes=_sorted_priorities(rule.nodes),
            strict=rule.strict or rule.type == RuleKind.RESOURCE_AFFINITY,
            positive=_AFFINITY.get(rule.affinity),
            affinity=rule.affinity,
            disabled=rule.disabled,
            failback=None,
            comment=rule.comment,
        )
        for rule in view.rules.or_else(())
    ]
    return (*groups, *rules)


def _sorted_priorities(nodes: Iterable[tuple[str, int | None]]) -> tuple[NodePriority, ...]:
    priorities = [NodePriority(node, priority or 0) for node, priority in nodes]
    return tuple(sorted(priorities, key=lambda entry: (-entry.priority, entry.node)))


def allowed_nodes_by_sid(view: HaModel) -> Mapping[str, frozenset[str]]:
    """Map each resource that a strict rule or restricted group applies to, by ID, to the nodes where it may run."""
    allowed: dict[str, frozenset[str]] = {}
    all_rules, _, bound = resolve_rules(view)
    for rule in all_rules:
        if rule.key in bound and rule.strict and rule.kind in (RuleKind.GROUP, RuleKind.NODE_AFFINITY):
            allowed |= dict.fromkeys((*rule.resources, *bound[rule.key]), rule.target_nodes(view.nodes))
    return allowed


def resolve_rules(
    view: HaModel,
) -> tuple[tuple[Constraint, ...], Mapping[RuleKey, tuple[str, ...]], Mapping[RuleKey, Mapping[str, str]]]:
    """Return all rules and groups, the conflicts of those that the CRM drops, and the companions of the active ones."""
    all_rules = all_constraints(view)
    if view.master_uses_rules is False:
        # An old CRM does not support rules. A new CRM converts groups into rules when it reads them.
        return all_rules, {}, {rule.key: {} for rule in all_rules if rule.kind is RuleKind.GROUP}
    dropped = find_rule_conflicts(all_rules, view.node_states or None)
    active = [rule for rule in all_rules if not rule.disabled and rule.key not in dropped]
    return all_rules, dropped, companions_of_rules(active)
