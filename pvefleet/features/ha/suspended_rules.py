"""HA rules that a drain has suspended.

The command that suspends a rule also writes a marker into its comment. The record is therefore never out of step with
the rule, every workstation can read it, and the web interface shows it. Proxmox VE 8 cannot disable a group, so a
group is suspended by clearing ``restricted``. Its marker differs, because an upgrade to Proxmox VE 9 turns the group
into a rule with the same comment, and that rule is restored by making it strict.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator
from dataclasses import dataclass, field, replace

from pvefleet.core.advice import pvefleet_step, remark
from pvefleet.core.comments import EXISTING, SUSPENSION_MARKER
from pvefleet.core.finding import Finding
from pvefleet.core.findings.drain import RULE_SUSPENDED
from pvefleet.core.task_call import TaskCall
from pvefleet.model.cluster import Cluster
from pvefleet.model.ha.rule_kinds import RuleKind
from pvefleet.model.ha.rules import all_constraints
from pvefleet.model.ha.state import HaModel


@dataclass(frozen=True, slots=True)
class SuspendedRule:
    """A rule or group that is suspended for a drain. Journals store these fields.

    Attributes:
        type: the type as written in the file; ``group`` for a group.
        comment: the operator's comment, without the marker. Only the journals of releases up to 0.6.0 have it.
        was_group: the rule was a suspended group before the upgrade to Proxmox VE 9.
        resources_option: see :meth:`HaModel.resources_option`.
        has_comment: the operator's comment is in the rule, where the node reads it.
    """

    name: str
    type: str
    comment: str = ""
    was_group: bool = False
    resources_option: tuple[str, ...] = field(default=(), compare=False)
    has_comment: bool = False

    @property
    def own_comment(self) -> str:
        """The operator's comment, or the placeholder for it."""
        return EXISTING if self.has_comment else self.comment

    @property
    def is_group(self) -> bool:
        """Whether this is an HA group of Proxmox VE 8."""
        return self.type == RuleKind.GROUP

    @property
    def label(self) -> str:
        """The name in messages: ``HA rule spread``."""
        return f"HA {'group' if self.is_group else 'rule'} {self.name}"

    def marked_comment(self, pve_name: str) -> str:
        """Return the comment that the rule has while it is suspended for the node *pve_name*."""
        verb = "unrestricted" if self.is_group else "suspended"
        return f"[{verb} by pvefleet for {pve_name}] {self.own_comment}".rstrip()


def split_comment(comment: str) -> tuple[str, str]:
    """Return the node that a comment's marker names, which is empty without a marker, and the operator's comment."""
    marker = SUSPENSION_MARKER.fullmatch(comment)
    return (marker[2], marker[3]) if marker else ("", comment)


def marked_rules(view: HaModel) -> Iterator[tuple[SuspendedRule, str]]:
    """Yield each rule or group that has a marker, with the drained node's name in the cluster."""
    for rule in all_constraints(view):
        if marker := SUSPENSION_MARKER.fullmatch(rule.comment):
            was_group = marker[1] == "unrestricted" and rule.kind is not RuleKind.GROUP
            resources = view.resources_option(rule.name)
            yield SuspendedRule(rule.name, rule.type, "", was_group, resources, bool(marker[3])), marker[2]


def is_suspended(view: HaModel, rule: SuspendedRule) -> bool:
    """Return whether the rule is disabled, or the group is unrestricted."""
    if rule.is_group:
        group = view.groups.value.get(rule.name)
        return group is not None and not group.restricted
    entries = (entry for entry in view.rules.value if entry.id == rule.name)
    return any(not entry.strict if rule.was_group else entry.disabled for entry in entries)


def with_suspended(view: HaModel, rules: Collection[SuspendedRule], *, suspended: bool = True) -> HaModel:
    """Return the HA model with *rules* suspended, or restored."""
    entries, groups = {entry.id: entry for entry in view.rules.or_else(())}, dict(view.groups.or_else({}))
    for rule in rules:
        if rule.is_group and (group := groups.get(rule.name)):
            groups[rule.name] = replace(group, restricted=not suspended)
            view = replace(view, groups=view.groups.with_value(groups))
        elif not rule.is_group and (entry := entries.get(rule.name)):
            entries[rule.name] = (
                replace(entry, strict=not suspended) if rule.was_group else replace(entry, disabled=suspended)
            )
            view = replace(view, rules=view.rules.with_value(tuple(entries.values())))
    return view


def suspended_rule_findings(cluster: Cluster) -> Iterator[Finding]:
    """Yield a finding for each rule or group that a drain has suspended and that has not been restored."""
    view = cluster.ha
    for rule, pve_name in marked_rules(view):
        if is_suspended(view, rule):
            node = cluster.names.in_inventory(pve_name)
            task = "ha.set-group" if rule.is_group else "ha.set-rule"
            option = "--strict" if rule.is_group or rule.was_group else "--on"
            restore = pvefleet_step("Restore the rule", TaskCall(task, "{subject}", option))
            fix = (remark(f"{node} has left the cluster"), restore) if view.nodes and node not in view.nodes else ()
            message = f"{rule.label} is suspended for the drain of {node}"
            yield RULE_SUSPENDED.finding(rule.name, message, fix=fix, node=node)
