"""Findings about HA rules and groups, and about HA files that differ between nodes or cannot be read."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence

from pvefleet.core.finding import Finding
from pvefleet.core.findings.ha import (
    CONFLICTING_RULE_IGNORED,
    FENCE_CFG_UNUSED,
    GROUP_MISSING,
    GROUPS_AND_RULES_MIXED,
    GROUPS_NOT_MIGRATED,
    HA_CONFIGURATIONS_DIFFER,
    RULE_LISTS_NON_HA_GUEST,
    RULE_LISTS_UNKNOWN_NODE,
    RULE_VIOLATED,
    RULE_WITHOUT_NODE,
    RULES_WITH_PVE8_NODE,
)
from pvefleet.core.formatting import count
from pvefleet.features.ha.report import Compliance
from pvefleet.features.ha.rule_compliance import RuleEvaluation
from pvefleet.model.cluster import Cluster
from pvefleet.model.ha.rule_conflicts import Constraint
from pvefleet.model.ha.rule_kinds import RuleKind
from pvefleet.model.ha.rules import group_members
from pvefleet.model.ha.state import HaModel
from pvefleet.model.membership import Membership
from pvefleet.model.nodes.health import unread_source_findings


def rule_findings(view: HaModel, evaluations: Sequence[RuleEvaluation], members: Membership) -> Iterator[Finding]:
    """Yield the findings about individual rules and groups."""
    known = {peer.name for peer in members.peers}
    for evaluation in evaluations:
        noun, name = "group" if evaluation.constraint.kind is RuleKind.GROUP else "rule", evaluation.constraint.name
        if evaluation.verdict is Compliance.VIOLATED:
            yield RULE_VIOLATED.finding(name, f"HA {noun} {name} is violated", evaluation.reasons)
        if evaluation.conflicts:
            yield CONFLICTING_RULE_IGNORED.finding(
                name, f"the CRM ignores HA rule {name} because of a conflict", evaluation.conflicts
            )
        unknown_nodes = [node.node for node in evaluation.constraint.nodes if known and node.node not in known]
        if unknown_nodes:
            message = f"HA {noun} {name} lists nodes that are not in the cluster: {', '.join(unknown_nodes)}"
            change = _remove_nodes_argv(view, evaluation.constraint, unknown_nodes)
            yield RULE_LISTS_UNKNOWN_NODE.finding(name, message, node=view.source_node, change=change)
        if evaluation.constraint.kind is not RuleKind.GROUP and view.resources.is_read:
            unmanaged = [sid for sid in evaluation.constraint.resources if sid not in view.resources.value]
            if unmanaged:
                message = f"HA rule {name} lists guests that are not HA resources: {', '.join(unmanaged[:5])}"
                yield RULE_LISTS_NON_HA_GUEST.finding(
                    name, message, unmanaged, node=view.source_node, guest=unmanaged[0]
                )
        if _has_no_available_node(view, evaluation):
            nodes = [f"{node} is not available" for node in sorted(evaluation.constraint.target_nodes(view.nodes))]
            message = f"none of the nodes that the strict HA {noun} {name} allows is available"
            yield RULE_WITHOUT_NODE.finding(name, message, nodes)


def _remove_nodes_argv(view: HaModel, rule: Constraint, unknown_nodes: Collection[str]) -> tuple[str, ...]:
    """Return the command that removes nodes from a rule or group, or deletes it if no node would remain."""
    group = rule.kind is RuleKind.GROUP
    staying = [
        f"{node.node}:{node.priority}" if node.priority else node.node
        for node in rule.nodes
        if node.node not in unknown_nodes
    ]
    if not staying:
        return ("ha-manager", "groupremove", rule.name) if group else ("ha-manager", "rules", "remove", rule.name)
    change = ("groupset", rule.name) if group else ("rules", "set", "node-affinity", rule.name)
    return "ha-manager", *change, "--nodes", ",".join(staying), *(() if group else view.resources_option(rule.name))


def _has_no_available_node(view: HaModel, evaluation: RuleEvaluation) -> bool:
    limits = evaluation.constraint.strict and evaluation.constraint.kind in (RuleKind.GROUP, RuleKind.NODE_AFFINITY)
    followed = evaluation.verdict not in (Compliance.DISABLED, Compliance.IGNORED)
    if not (limits and followed and evaluation.constraint.resources and view.quorate and view.available_nodes.is_read):
        return False
    return not view.available_nodes.value.intersection(evaluation.constraint.target_nodes(view.nodes))


def group_findings(view: HaModel, subject: str) -> Iterator[Finding]:
    """Yield findings for a mix of groups and rules, unmigrated groups, rules on Proxmox VE 8, and missing groups."""
    groups, rules = view.groups.or_else({}), view.rules.or_else(())
    if groups and rules:
        message = f"the cluster has both {count(len(groups), 'HA group')} and {count(len(rules), 'HA rule')}"
        yield GROUPS_AND_RULES_MIXED.finding(subject, message, sorted(groups) + [rule.id for rule in rules])
    elif groups and view.all_support_rules:
        message = f"the CRM has not yet migrated {count(len(groups), 'HA group')} to HA rules"
        yield GROUPS_NOT_MIGRATED.finding(subject, message, _migration_blockers(view))
    if rules and view.all_support_rules is False:
        ignored = ["the CRM master runs Proxmox VE 8 and ignores the rules"] if view.master_uses_rules is False else []
        message = "HA rules are configured, but a node still runs Proxmox VE 8, which does not support them"
        yield RULES_WITH_PVE8_NODE.finding(subject, message, ignored)
    if not view.groups.is_read:
        return
    for name, sids in group_members(view).items():
        if name not in groups:
            message = f"HA resources refer to HA group {name}, which does not exist"
            yield GROUP_MISSING.finding(name, message, sids, node=view.source_node, guest=sids[0])


def _migration_blockers(view: HaModel) -> list[str]:
    evidence = [f"{node} is {state}" for node, state in view.node_states.items() if state != "online"]
    evidence += [
        f"the LRM on {lrm.name} is in {lrm.status.mode} mode"
        for lrm in view.lrms
        if lrm.status and lrm.status.mode != "active"
    ]
    return evidence


def ha_file_findings(cluster: Cluster) -> Iterator[Finding]:
    """Yield findings for nodes whose HA files differ from the model's copy, and for an unused fence.cfg."""
    view = cluster.ha
    if view.files is None:
        return
    reference = dict(view.files.digests)
    for node in cluster.responding_nodes:
        files = node.ha_files.or_none
        if files is None or node.name == view.source_node:
            continue
        digests = dict(files.digests)
        different = [name for name in sorted({*reference, *digests}) if reference.get(name) != digests.get(name)]
        if different:
            message = f"the HA configuration on {node.name} differs from that on {view.source_node}"
            yield HA_CONFIGURATIONS_DIFFER.finding(node.name, message, [f"/etc/pve/ha/{name}" for name in different])
    if "fence.cfg" in view.files.present:
        message = "/etc/pve/ha/fence.cfg exists, but Proxmox VE never uses it"
        yield FENCE_CFG_UNUSED.finding(cluster.name or "cluster", message, node=view.source_node)


def ha_source_findings(cluster: Cluster) -> Iterator[Finding]:
    """Yield findings for HA sources that could not be read or parsed. Shared files are reported for one node only."""
    view = cluster.ha
    for node in cluster.responding_nodes:
        shared = view.files.observations if view.files and node.name == view.source_node else ()
        yield from unread_source_findings(node, (*node.ha_readings, *shared))
