"""HA rules that the CRM drops because they are infeasible, alone or in combination, with the reasons in its terms.

Proxmox VE checks feasibility when a rule is written, and again, silently, whenever the CRM reads the file. A rule that
was valid can therefore be dropped when a node leaves the cluster or a guest is removed from HA.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass

from pvefleet.cluster.ha_placement.rule_kinds import NodePriority, RuleKind
from pvefleet.core.formatting import count

RuleKey = tuple[RuleKind, str]
"""The unique key of a rule or group. The name is not enough, because a group and a rule may share it."""
_MAX_NAMES = 4


@dataclass(frozen=True, slots=True)
class Constraint:
    """An HA rule or group, in the common form on which compliance is evaluated.

    Attributes:
        type, affinity: as written in the file.
        resources: the resources to which the constraint applies.
        nodes: the nodes of a node affinity rule or a group.
        strict: whether the resources must run only on these nodes or, for a negative rule, never on them.
        positive: True for "together" or "on these nodes", False for "apart" or "not on these nodes", and None for an
            affinity that pvefleet does not know.
        failback: whether a group's resources return to a node with a higher priority; None for a rule.
    """

    name: str
    kind: RuleKind
    type: str
    resources: tuple[str, ...]
    nodes: tuple[NodePriority, ...]
    strict: bool
    positive: bool | None
    affinity: str | None
    disabled: bool
    failback: bool | None
    comment: str

    @property
    def key(self) -> RuleKey:
        """The unique key of the rule or group."""
        return self.kind, self.name

    def target_nodes(self, all_nodes: Collection[str]) -> frozenset[str]:
        """Return the nodes on which the resources should run.

        For a negative rule, these are the rest of *all_nodes*.
        """
        named = frozenset(node.node for node in self.nodes)
        return frozenset(all_nodes) - named if self.positive is False else named


def find_rule_conflicts(
    constraints: Sequence[Constraint], nodes: Collection[str] | None
) -> Mapping[RuleKey, tuple[str, ...]]:
    """Return the reasons why the CRM drops each infeasible rule, by rule key.

    Args:
        constraints: all rules and groups. Disabled rules are ignored.
        nodes: the nodes of the cluster; None if they are unknown.
    """
    enabled = [rule for rule in constraints if not rule.disabled]
    node_rules = [rule for rule in enabled if rule.kind in (RuleKind.NODE_AFFINITY, RuleKind.GROUP)]
    resource_rules = [rule for rule in enabled if rule.kind is RuleKind.RESOURCE_AFFINITY]
    negative_rules = [rule for rule in resource_rules if rule.positive is False]
    joined = merge_positive_rules(enabled)
    node_rules_by_sid: dict[str, list[Constraint]] = defaultdict(list)
    for rule in node_rules:
        for sid in set(rule.resources):
            node_rules_by_sid[sid].append(rule)
    reasons = (
        *_multiple_node_rule_conflicts(node_rules_by_sid),
        *_negative_node_rule_conflicts(node_rules, nodes),
        *_size_conflicts(resource_rules, nodes),
        *_together_and_apart_conflicts(negative_rules, joined),
        *_priority_conflicts(resource_rules, node_rules_by_sid),
        *_merged_rule_conflicts(joined, node_rules_by_sid),
        *_too_few_nodes_conflicts(negative_rules, node_rules_by_sid, nodes),
    )
    reasons_by_rule: dict[RuleKey, dict[str, None]] = defaultdict(dict)
    for rule, reason in reasons:
        reasons_by_rule[rule.key][reason] = None
    return {key: tuple(rule_reasons) for key, rule_reasons in reasons_by_rule.items()}


@dataclass(frozen=True, slots=True)
class MergedRules:
    """Positive resource affinity rules that share resources, which the CRM merges into one."""

    rules: tuple[Constraint, ...]
    guests: frozenset[str]


def merge_positive_rules(constraints: Iterable[Constraint]) -> tuple[MergedRules, ...]:
    """Merge the positive resource affinity rules in the same way as the CRM.

    The CRM sorts the rules by their first resource and adds each rule to the first set with which it shares a resource.
    A rule that links two sets therefore joins only one of them and leaves the other unchanged.
    """
    positive = [rule for rule in constraints if rule.kind is RuleKind.RESOURCE_AFFINITY and rule.positive]
    sets: list[tuple[list[Constraint], set[str]]] = []
    first: dict[str, int] = {}
    for constraint in sorted(positive, key=lambda rule: (min(rule.resources, default=""), rule.name)):
        index = min((first[sid] for sid in constraint.resources if sid in first), default=len(sets))
        if index == len(sets):
            sets.append(([], set()))
        sets[index][0].append(constraint)
        sets[index][1].update(constraint.resources)
        first |= {sid: min(index, first.get(sid, index)) for sid in constraint.resources}
    return tuple(MergedRules(tuple(rules), frozenset(guests)) for rules, guests in sets)


def kept_together(active_rules: Iterable[Constraint]) -> Mapping[str, frozenset[str]]:
    """Map each resource to the resources that are kept together with it, including itself."""
    together: dict[str, frozenset[str]] = {}
    for group in merge_positive_rules(active_rules):
        for sid in group.guests:
            together[sid] = together[sid] | group.guests if sid in together else group.guests
    return together


def companions_of_rules(active_rules: Sequence[Constraint]) -> Mapping[RuleKey, Mapping[str, str]]:
    """Return the companions of each active rule: resources that it binds indirectly, without listing them.

    Each companion maps to the listed resource with which it is kept together.
    """
    joined = merge_positive_rules(active_rules)
    sets_of = _sets_by_guest(joined)
    companions_by_rule = {}
    for rule in active_rules:
        first: dict[int, str] = {}
        for sid in rule.resources:
            for index in sets_of.get(sid, ()):
                first.setdefault(index, sid)
        listed = frozenset(rule.resources)
        companions_by_rule[rule.key] = {
            other: sid for index, sid in first.items() for other in sorted(joined[index].guests - listed)
        }
    return companions_by_rule


def _sets_by_guest(joined: Sequence[MergedRules]) -> Mapping[str, Sequence[int]]:
    """Map each resource to the indexes of the sets in *joined* that contain it."""
    indexes: dict[str, list[int]] = defaultdict(list)
    for index, merged in enumerate(joined):
        for sid in merged.guests:
            indexes[sid].append(index)
    return indexes


_Reasons = Iterator[tuple[Constraint, str]]
_NodeRulesBySid = Mapping[str, Sequence[Constraint]]
"""The node affinity rules and groups of each resource."""


def _multiple_node_rule_conflicts(node_rules_by_sid: _NodeRulesBySid) -> _Reasons:
    for sid, rules in node_rules_by_sid.items():
        if len(rules) > 1:
            for rule in rules:
                others = [other.name for other in rules[: _MAX_NAMES + 1] if other is not rule]
                yield (
                    rule,
                    f"{sid} is also in another node affinity rule: {abbreviate_names(others, total=len(rules) - 1)}",
                )


def _negative_node_rule_conflicts(node_rules: Iterable[Constraint], nodes: Collection[str] | None) -> _Reasons:
    for rule in node_rules:
        if rule.positive is False:
            if nodes is not None and len(rule.nodes) >= len(nodes):
                yield rule, "the rule excludes every node of the cluster"
            if any(node.priority for node in rule.nodes):
                yield rule, "a negative node affinity rule cannot have node priorities"


def _size_conflicts(resource_rules: Iterable[Constraint], nodes: Collection[str] | None) -> _Reasons:
    for rule in resource_rules:
        members = len(set(rule.resources))
        if members < 2:
            yield rule, "a resource affinity rule needs at least two resources"
        elif rule.positive is False and nodes is not None and members > len(nodes):
            yield (
                rule,
                f"the rule keeps {members} resources apart, but the cluster has only {count(len(nodes), 'node')}",
            )


def _together_and_apart_conflicts(negative_rules: Iterable[Constraint], joined: Sequence[MergedRules]) -> _Reasons:
    """Yield conflicts for resources that are kept apart but also, directly or indirectly, kept together."""
    sets_of = _sets_by_guest(joined)
    for other in negative_rules:
        shared = Counter(index for sid in set(other.resources) for index in sets_of.get(sid, ()))
        for rules in (joined[index].rules for index, common in shared.items() if common > 1):
            yield other, f"the rule separates resources that are kept together by {_names(rules)}"
            for rule in rules:
                together = rule.name
                if len(set(rule.resources).intersection(other.resources)) < 2:
                    together += f" and {_names([merged_rule for merged_rule in rules if merged_rule is not rule])}"
                yield rule, f"rule {other.name} separates resources that are kept together by {together}"


def _priority_conflicts(resource_rules: Iterable[Constraint], node_rules_by_sid: _NodeRulesBySid) -> _Reasons:
    for rule in resource_rules:
        paired = _node_rules_of(rule.resources, node_rules_by_sid)
        if any(len({node.priority for node in other.nodes}) > 1 for other in paired):
            yield rule, "one of the rule's resources is also in a node affinity rule with different node priorities"
            for other in paired:
                yield (
                    other,
                    f"a resource is also in resource affinity rule {rule.name}, so node priorities must be equal",
                )


def _merged_rule_conflicts(joined: Iterable[MergedRules], node_rules_by_sid: _NodeRulesBySid) -> _Reasons:
    """Yield conflicts for resources that are kept together, even indirectly, but have different node affinity rules."""
    for group in joined:
        paired = _node_rules_of(sorted(group.guests), node_rules_by_sid)
        if len(paired) > 1:
            reason = f"resources that are kept together are in different node affinity rules: {_names(paired)}"
            yield from ((rule, reason) for rule in (*group.rules, *paired))


def _too_few_nodes_conflicts(
    negative_rules: Iterable[Constraint], node_rules_by_sid: _NodeRulesBySid, nodes: Collection[str] | None
) -> _Reasons:
    for rule in negative_rules:
        paired = _node_rules_of(rule.resources, node_rules_by_sid)
        if nodes is None and any(other.positive is False for other in paired):
            continue
        located = {sid for sid in rule.resources if sid in node_rules_by_sid}
        allowed = {node for other in paired for node in other.target_nodes(nodes or ())}
        if len(allowed) < len(located):
            reason = (
                f"rule {rule.name} keeps {len(located)} resources apart, but their node affinity rules allow only "
                f"{count(len(allowed), 'node')}"
            )
            yield from ((affected, reason) for affected in (rule, *paired))


def _node_rules_of(resources: Iterable[str], node_rules_by_sid: _NodeRulesBySid) -> tuple[Constraint, ...]:
    return tuple({rule.key: rule for sid in resources for rule in node_rules_by_sid.get(sid, ())}.values())


def _names(rules: Iterable[Constraint]) -> str:
    return abbreviate_names([rule.name for rule in rules])


def abbreviate_names(names: Sequence[str], *, total: int = 0) -> str:
    """Join the first few *names* and count the rest. *total* is the total if *names* is not the complete list."""
    omitted = max(total, len(names)) - _MAX_NAMES
    return ", ".join(names[:_MAX_NAMES]) + (f" and {omitted} more" if omitted > 0 else "")
