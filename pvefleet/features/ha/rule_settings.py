"""The settings of HA rules and groups: as configured, and applied hypothetically to the HA model."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, replace

from parsers.ha_groups_cfg import HaGroup
from parsers.ha_rules_cfg import HaRule
from pvefleet.core.advice import pvefleet_step
from pvefleet.core.comments import withhold
from pvefleet.core.errors import Refused
from pvefleet.core.task_call import TaskCall
from pvefleet.model.cluster import Cluster
from pvefleet.model.ha.rule_kinds import RuleKind
from pvefleet.model.ha.state import HaModel
from pvefleet.model.names import NodeNames
from pvefleet.model.nodes.releases import FIRST_VERSION_WITH_RULES

POSITIVE, NEGATIVE = "positive", "negative"


@dataclass(frozen=True, slots=True)
class RuleSettings:
    """The settings of a rule or group.

    Attributes:
        type: the type as written in the file; ``group`` for a group.
        guests: the resource IDs that a rule lists. Empty for a group, because each resource names its own group.
        nodes: the nodes' names in the cluster, with their priorities.
        options: all other settings that differ from the defaults, as written in the file.
    """

    type: str
    guests: tuple[str, ...]
    nodes: tuple[tuple[str, int], ...]
    options: tuple[tuple[str, str], ...] = ()

    @property
    def comment(self) -> str:
        """The comment that the operator has typed, or the placeholder for an existing comment; empty for none."""
        return dict(self.options).get("comment", "")

    def with_options(self, changes: Mapping[str, str]) -> RuleSettings:
        """Return a copy with these options changed. An empty value deletes an option."""
        merged = {name: value for name, value in {**dict(self.options), **changes}.items() if value}
        return replace(self, options=tuple(sorted(merged.items())))


def configured_rules(view: HaModel, wanted: str = "", replaced: str | None = None) -> Mapping[str, RuleSettings]:
    """Return the settings of every rule by name, or raise Refused. See :func:`withhold` for the other arguments."""
    entries = view.files.rules.or_none if view.files else None
    if entries is None:
        raise Refused("the HA rules could not be read")
    return {rule.id: _rule_settings(rule, withhold(rule.comment, wanted, replaced)) for rule in entries}


def configured_groups(view: HaModel, wanted: str = "", replaced: str | None = None) -> Mapping[str, RuleSettings]:
    """Return the settings of every group by name, or raise Refused. See :func:`withhold` for the other arguments."""
    entries = view.files.groups.or_none if view.files else None
    if entries is None:
        raise Refused("the HA groups could not be read")
    return {group.name: _group_settings(group, withhold(group.comment, wanted, replaced)) for group in entries}


def _rule_settings(rule: HaRule, comment: str) -> RuleSettings:
    is_default = rule.type == RuleKind.NODE_AFFINITY and rule.affinity == POSITIVE
    options = dict(rule.extra) | {
        "strict": "1" if rule.strict else "",
        "disable": "1" if rule.disabled else "",
        "affinity": "" if is_default else rule.affinity or "",
        "comment": comment,
    }
    return RuleSettings(rule.type, tuple(sorted(set(rule.resources))), _nodes(rule.nodes)).with_options(options)


def _group_settings(group: HaGroup, comment: str) -> RuleSettings:
    options = dict(group.extra) | {
        "restricted": "1" if group.restricted else "",
        "nofailback": "1" if group.nofailback else "",
        "comment": comment,
    }
    return RuleSettings(RuleKind.GROUP, (), _nodes(group.nodes)).with_options(options)


def _nodes(nodes: tuple[tuple[str, int | None], ...]) -> tuple[tuple[str, int], ...]:
    return tuple(sorted((node, priority or 0) for node, priority in nodes))


def with_rules(cluster: Cluster, view: HaModel, changes: Mapping[str, RuleSettings | None]) -> HaModel:
    """Return the HA model with these rules added or replaced. None removes the rule of that name."""
    names = cluster.names
    kept = tuple(rule for rule in view.rules.value if rule.id not in changes)
    new = (_to_ha_rule(name, settings, names) for name, settings in changes.items() if settings)
    return replace(view, rules=view.rules.with_value((*kept, *new)))


def _to_ha_rule(name: str, settings: RuleSettings, names: NodeNames) -> HaRule:
    options = dict(settings.options)
    return HaRule(
        id=name,
        type=settings.type,
        resources=settings.guests,
        nodes=tuple((names.in_inventory(node), priority) for node, priority in settings.nodes),
        strict="strict" in options,
        affinity=options.get("affinity"),
        disabled="disable" in options,
        comment=options.get("comment", ""),
    )


def with_group(
    cluster: Cluster, view: HaModel, name: str, settings: RuleSettings | None, guests: Mapping[str, str]
) -> HaModel:
    """Return the HA model with the group *name* set to *settings*, or removed if that is None.

    *guests* maps resource IDs to their new group. An empty name removes the resource from its group.
    """
    names = cluster.names
    others = {key: group for key, group in view.groups.value.items() if key != name}
    if settings:
        options = dict(settings.options)
        others[name] = HaGroup(
            name=name,
            nodes=tuple((names.in_inventory(node), priority) for node, priority in settings.nodes),
            restricted="restricted" in options,
            nofailback="nofailback" in options,
            comment=options.get("comment", ""),
        )
    resources = dict(view.resources.value)
    resources |= {
        sid: replace(resources[sid], group=group or None) for sid, group in guests.items() if sid in resources
    }
    return replace(view, groups=view.groups.with_value(others), resources=view.resources.with_value(resources))


def require_rule_support(view: HaModel, name: str) -> None:
    """Raise Refused unless the cluster runs Proxmox VE 9 and its groups have been migrated to rules."""
    if _runs_pve_8(view):
        hint = pvefleet_step("use an HA group", TaskCall("ha.add-group", name, "--prefer", "NODE"))
        raise Refused("Proxmox VE 8 does not support HA rules", hint=hint)
    if view.groups.or_none:
        names = ", ".join(sorted(view.groups.value))
        hint = pvefleet_step("find out what delays the migration", TaskCall("ha.groups"))
        raise Refused(f"cannot change HA rules until these HA groups are migrated to rules: {names}", hint=hint)


def require_group_support(view: HaModel, name: str) -> None:
    """Raise Refused unless the cluster runs Proxmox VE 8."""
    if not _runs_pve_8(view):
        hint = pvefleet_step("use a node affinity rule", TaskCall("ha.add-rule", name, "--prefer", "NODE"))
        raise Refused("Proxmox VE 9 has replaced HA groups with HA rules", hint=hint)


def _runs_pve_8(view: HaModel) -> bool:
    """Return whether the cluster runs Proxmox VE 8. Refuse mixed versions, because an old CRM ignores all rules."""
    old = sorted(node for node, major in view.major_versions.items() if major < FIRST_VERSION_WITH_RULES)
    if not view.major_versions:
        raise Refused("the Proxmox VE version could not be read on any node")
    if old and len(old) < len(view.major_versions):
        message = f"cannot change HA rules or groups during an upgrade: Proxmox VE 8 still runs on {', '.join(old)}"
        raise Refused(message, hint="upgrade every node to Proxmox VE 9 first")
    return bool(old)
