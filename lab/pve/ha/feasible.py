"""Pure feasibility checks of HA rules, with the error messages of Proxmox VE."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping

from .placement import priorities
from .section import Section

Problems = dict[str, dict[str, list[str]]]


def members(rule: Section) -> list[str]:
    """Return the service IDs that a rule lists."""
    return [sid for sid in rule.options.get("resources", "").split(",") if sid]


def problems(rules: Mapping[str, Section]) -> Problems:
    """Return the errors that cause enabled rules to be ignored, by rule and option."""
    errors: Problems = defaultdict(lambda: defaultdict(list))
    enabled = {name: rule for name, rule in rules.items() if "disable" not in rule.options}
    node_rules = {name: rule for name, rule in enabled.items() if rule.type == "node-affinity"}
    resource_rules = {name: rule for name, rule in enabled.items() if rule.type != "node-affinity"}
    owner: dict[str, str] = {}
    for name, rule in node_rules.items():
        for sid in members(rule):
            if sid in owner:
                text = f"resource '{sid}' is already used in another node affinity rule"
                errors[name]["resources"].append(text)
            owner.setdefault(sid, name)
    for name, rule in resource_rules.items():
        if len(set(members(rule))) < 2:
            text = "rule is ineffective as there are less than two resources"
            errors[name]["resources"].append(text)
        elif any(_has_multiple_priorities(node_rules[owner[sid]]) for sid in members(rule) if sid in owner):
            text = "resources are in node affinity rules with multiple priorities"
            errors[name]["resources"].append(text)
        errors = _add_affinity_conflicts(errors, name, rule, resource_rules)
    return {name: dict(options) for name, options in errors.items()}


def _has_multiple_priorities(rule: Section) -> bool:
    return len(set(priorities(rule.options.get("nodes", "")).values())) > 1


def _add_affinity_conflicts(
    errors: Problems, name: str, rule: Section, resource_rules: Mapping[str, Section]
) -> Problems:
    """Add an error if two resources of the rule have both a positive and a negative affinity."""
    for other in resource_rules.values():
        shared = set(members(rule)) & set(members(other))
        if other.options.get("affinity") != rule.options.get("affinity") and len(shared) > 1:
            text = f"rule shares two or more resources with a rule of {other.options.get('affinity')} affinity"
            errors[name]["resources"].append(text)
    return errors
