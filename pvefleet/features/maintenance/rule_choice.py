"""Choose the HA rules that ``--suspend-rules`` suspends: only those without which more guests can leave the node."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from functools import cache

from pvefleet.core.findings.ha import RULE_MOVES_GUEST_TO_UNFIT_NODE
from pvefleet.features.guests.placement.node_fit import can_recover
from pvefleet.features.ha.estimate import move_findings
from pvefleet.features.ha.suspended_rules import SuspendedRule, split_comment, with_suspended
from pvefleet.model.cluster import Cluster
from pvefleet.model.ha.rule_conflicts import Constraint
from pvefleet.model.ha.rule_kinds import RuleKind
from pvefleet.model.ha.rules import resolve_rules
from pvefleet.model.ha.state import HaModel
from pvefleet.model.nodes.releases import FIRST_VERSION_WITH_RULES

Rules = tuple[SuspendedRule, ...]


def choose_rules(
    cluster: Cluster, view: HaModel, stuck: frozenset[int], stuck_with: Callable[[HaModel], frozenset[int]]
) -> Rules:
    """Return rules whose suspension lets guests of *stuck* leave the node. None of them is dispensable.

    Suspending more rules is not always better, because a rule may be what directs a guest to its replica.

    Args:
        stuck: the guests that cannot leave with the present rules.
        stuck_with: returns the guests that cannot leave with another HA model.
    """
    candidates = dict(_candidates(cluster, view, stuck))

    @cache
    def remaining(rules: Rules) -> frozenset[int]:
        suspended = with_suspended(view, rules)
        harmful = any(
            finding.code == RULE_MOVES_GUEST_TO_UNFIT_NODE for finding in move_findings(cluster, view, suspended)
        )
        return stuck if harmful or not rules else stuck_with(suspended)

    singles = [(rule,) for rule in candidates]
    per_guest = [tuple(rule for rule, vmids in candidates.items() if vmid in vmids) for vmid in sorted(stuck)]
    chosen: Rules = ()
    for addition in (*singles, *per_guest):
        trial = tuple(dict.fromkeys((*chosen, *addition)))
        if trial != chosen and remaining(trial) < remaining(chosen):
            chosen = trial
    for rule in reversed(chosen):
        trial = tuple(other for other in chosen if other != rule)
        if remaining(trial) <= remaining(chosen):
            chosen = trial
    return chosen


def _candidates(
    cluster: Cluster, view: HaModel, stuck: frozenset[int]
) -> Iterator[tuple[SuspendedRule, frozenset[int]]]:
    """Yield the rules that may be suspended and bind one of *stuck*, each with its guests. Preferences come first."""
    all_rules, _, companions = resolve_rules(view)
    for rule in sorted(all_rules, key=lambda rule: (rule.strict, rule.name)):
        if rule.key not in companions or not _can_be_suspended(view, rule):
            continue
        vmids = frozenset(int(sid.partition(":")[2]) for sid in (*rule.resources, *companions[rule.key]))
        if vmids & stuck and not _protects_guests(cluster, view, rule, vmids):
            has_comment, resources = bool(split_comment(rule.comment)[1]), view.resources_option(rule.name)
            yield SuspendedRule(rule.name, rule.type, resources_option=resources, has_comment=has_comment), vmids


def _can_be_suspended(view: HaModel, rule: Constraint) -> bool:
    """Return whether the rule can block a drain, and ``ha-manager`` would change it with the cluster's versions."""
    majors: Sequence[int] = tuple(view.major_versions.values())
    if rule.kind is RuleKind.GROUP:
        return rule.strict and bool(majors) and max(majors) < FIRST_VERSION_WITH_RULES
    blocks = rule.kind is RuleKind.NODE_AFFINITY or (rule.kind is RuleKind.RESOURCE_AFFINITY and rule.positive is False)
    return blocks and bool(view.all_support_rules) and not view.groups.or_none


def _protects_guests(cluster: Cluster, view: HaModel, rule: Constraint, vmids: frozenset[int]) -> bool:
    """Return whether a strict rule keeps one of its guests off a node on which that guest could not start.

    While such a rule is suspended, the failure of a node would let HA recover the guest where its disks are missing.
    """
    if rule.kind is RuleKind.RESOURCE_AFFINITY or not rule.strict:
        return False
    excluded = view.nodes - rule.target_nodes(view.nodes)
    guests = (guest for guest in cluster.guests if guest.vmid in vmids)
    return any(not can_recover(cluster, guest, node).may_try for guest in guests for node in excluded - {guest.node})
