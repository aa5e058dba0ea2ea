"""HA rules that the CRM drops because they are infeasible, alone or in combination, with the reasons in its terms.

Proxmox VE checks feasibility when a rule is written, and again, silently, whenever the CRM reads the file. A rule that
was valid can therefore be dropped when a node leaves the cluster or a guest is removed from HA.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass

from pvefleet.core.formatting import count
from pvefleet.core.grouping import grouped
from pvefleet.model.ha.rule_kinds import NodePriority, RuleKind

RuleKey = tuple[RuleKind, str]
"""The unique key of a rule or group. The name is not enough, because a group and a rule may share it."""
_MAX_NAMES = 4
_NODE_RULE_KINDS = (RuleKind.NODE_AFFINITY, RuleKind.GROUP)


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
    index = _RuleIndex(enabled)
    conflicts = [(rule, reason) for rule in enabled for reason in _defects(rule, nodes)]
    conflicts += index.competing_node_rules()
    for group in merge_positive_rules(enabled):
        conflicts += _conflicts_of_group(group, index)
    for rule in enabled:
        if rule.kind is RuleKind.RESOURCE_AFFINITY:
            conflicts += _conflicts_with_node_rules(rule, index, nodes)
    reasons_by_rule = grouped((rule.key, reason) for rule, reason in conflicts)
    return {key: tuple(dict.fromkeys(reasons)) for key, reasons in reasons_by_rule.items()}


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
    sets_of = grouped((sid, index) for index, merged in enumerate(joined) for sid in merged.guests)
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


_Conflicts = Iterator[tuple[Constraint, str]]
"""Dropped rules, each with one reason."""


def _defects(rule: Constraint, nodes: Collection[str] | None) -> Iterator[str]:
    """Yield the reasons to drop a rule that do not depend on any other rule."""
    is_negative, members = rule.positive is False, len(set(rule.resources))
    if rule.kind is RuleKind.RESOURCE_AFFINITY:
        if members < 2:
            yield "a resource affinity rule needs at least two resources"
        elif is_negative and nodes is not None and members > len(nodes):
            yield f"the rule keeps {members} resources apart, but the cluster has only {count(len(nodes), 'node')}"
    elif is_negative and rule.kind in _NODE_RULE_KINDS:
        if nodes is not None and len(rule.nodes) >= len(nodes):
            yield "the rule excludes every node of the cluster"
        if any(node.priority for node in rule.nodes):
            yield "a negative node affinity rule cannot have node priorities"


class _RuleIndex:
    """The rules that bind each resource to nodes, and those that keep it apart from other resources."""

    def __init__(self, rules: Iterable[Constraint]) -> None:
        self.binding: dict[str, list[Constraint]] = defaultdict(list)
        self._separating: dict[str, list[Constraint]] = defaultdict(list)
        for rule in rules:
            for sid in dict.fromkeys(rule.resources):
                if rule.kind in _NODE_RULE_KINDS:
                    self.binding[sid].append(rule)
                elif rule.kind is RuleKind.RESOURCE_AFFINITY and rule.positive is False:
                    self._separating[sid].append(rule)

    def node_rules(self, resources: Iterable[str]) -> tuple[Constraint, ...]:
        """Return the node affinity rules and groups that list any of *resources*."""
        return tuple({rule.key: rule for sid in resources for rule in self.binding.get(sid, ())}.values())

    def rules_that_split(self, resources: Iterable[str]) -> list[Constraint]:
        """Return the rules that keep at least two of *resources* apart."""
        mentions = [rule for sid in resources for rule in self._separating.get(sid, ())]
        times = Counter(rule.key for rule in mentions)
        return list({rule.key: rule for rule in mentions if times[rule.key] > 1}.values())

    def competing_node_rules(self) -> _Conflicts:
        """Yield the rules that bind a resource which another rule also binds."""
        for sid, rules in self.binding.items():
            if len(rules) < 2:
                continue
            for rule in rules:
                others = [other.name for other in rules[: _MAX_NAMES + 1] if other is not rule]
                names = abbreviate_names(others, total=len(rules) - 1)
                yield rule, f"{sid} is also in another node affinity rule: {names}"


def _conflicts_of_group(group: MergedRules, index: _RuleIndex) -> _Conflicts:
    """Yield the rules that pull a group of resources apart, together with the rules that form the group."""
    guests = sorted(group.guests)
    for splitter in index.rules_that_split(guests):
        yield splitter, f"the rule separates resources that are kept together by {_names(group.rules)}"
        for rule in group.rules:
            joined_by = rule.name
            if len(set(rule.resources).intersection(splitter.resources)) < 2:
                joined_by += f" and {_names([other for other in group.rules if other is not rule])}"
            yield rule, f"rule {splitter.name} separates resources that are kept together by {joined_by}"
    node_rules = index.node_rules(guests)
    if len(node_rules) > 1:
        reason = f"resources that are kept together are in different node affinity rules: {_names(node_rules)}"
        yield from ((rule, reason) for rule in (*group.rules, *node_rules))


def _conflicts_with_node_rules(rule: Constraint, index: _RuleIndex, nodes: Collection[str] | None) -> _Conflicts:
    """Yield a resource affinity rule and the node rules of its resources, if those prefer a node or offer too few."""
    node_rules = index.node_rules(rule.resources)
    if any(len({node.priority for node in node_rule.nodes}) > 1 for node_rule in node_rules):
        yield rule, "one of the rule's resources is also in a node affinity rule with different node priorities"
        reason = f"a resource is also in resource affinity rule {rule.name}, so node priorities must be equal"
        yield from ((node_rule, reason) for node_rule in node_rules)
    is_offer_unknown = nodes is None and any(node_rule.positive is False for node_rule in node_rules)
    if rule.positive is not False or is_offer_unknown:
        return
    needed = len({sid for sid in rule.resources if sid in index.binding})
    offered = len({node for node_rule in node_rules for node in node_rule.target_nodes(nodes or ())})
    if needed > offered:
        reason = (
            f"rule {rule.name} keeps {needed} resources apart, but their node affinity rules allow only "
            f"{count(offered, 'node')}"
        )
        yield from ((dropped, reason) for dropped in (rule, *node_rules))


def _names(rules: Iterable[Constraint]) -> str:
    return abbreviate_names([rule.name for rule in rules])


def abbreviate_names(names: Sequence[str], *, total: int = 0) -> str:
    """Join the first few *names* and count the rest. *total* is the total if *names* is not the complete list."""
    omitted = max(total, len(names)) - _MAX_NAMES
    return ", ".join(names[:_MAX_NAMES]) + (f" and {omitted} more" if omitted > 0 else "")
