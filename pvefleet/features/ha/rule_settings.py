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

    @property
    def is_group(self) -> bool:
        """Whether these are the settings of an HA group of Proxmox VE 8."""
        return self.type == RuleKind.GROUP

    def with_options(self, changes: Mapping[str, str | bool | None]) -> RuleSettings:
        """Return a copy with these options changed. None keeps an option, and False or an empty text deletes it."""
        given = {name: value for name, value in changes.items() if value is not None}
        merged = {
            name: "1" if value is True else value for name, value in (dict(self.options) | given).items() if value
        }
        return replace(self, options=tuple(sorted(merged.items())))


def configured_settings(
    view: HaModel, wanted: str = "", replaced: str | None = None, *, group: bool
) -> Mapping[str, RuleSettings]:
    """Return the settings of every group or of every rule by name, or raise Refused.

    See :func:`withhold` for *wanted* and *replaced*.
    """
    if view.files is None or not (view.groups if group else view.rules).is_read:
        raise Refused(f"the HA {'groups' if group else 'rules'} could not be read")
    if group:
        groups = view.files.groups.value
        return {entry.name: _group_settings(entry, withhold(entry.comment, wanted, replaced)) for entry in groups}
    return {rule.id: _rule_settings(rule, withhold(rule.comment, wanted, replaced)) for rule in view.files.rules.value}


def _rule_settings(rule: HaRule, comment: str) -> RuleSettings:
    is_default = rule.type == RuleKind.NODE_AFFINITY and rule.affinity == POSITIVE
    affinity = None if is_default else rule.affinity
    settings = RuleSettings(rule.type, tuple(sorted(set(rule.resources))), _nodes(rule.nodes), rule.extra)
    return settings.with_options(
        {"strict": rule.strict, "disable": rule.disabled, "affinity": affinity, "comment": comment}
    )


def _group_settings(group: HaGroup, comment: str) -> RuleSettings:
    settings = RuleSettings(RuleKind.GROUP, (), _nodes(group.nodes), group.extra)
    return settings.with_options({"restricted": group.restricted, "nofailback": group.nofailback, "comment": comment})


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


def with_settings(cluster: Cluster, view: HaModel, *, name: str, settings: RuleSettings | None, group: bool) -> HaModel:
    """Return the HA model with one rule or group changed. The members of a group stay the same."""
    return with_group(cluster, view, name, settings, {}) if group else with_rules(cluster, view, {name: settings})


def require_support(view: HaModel, name: str, *, group: bool) -> None:
    """Raise Refused unless the cluster can have the group or rule *name*.

    A group requires Proxmox VE 8. A rule requires Proxmox VE 9, and that all groups have been migrated to rules.
    """
    runs_pve_8 = _runs_pve_8(view)
    if group and not runs_pve_8:
        hint = pvefleet_step("use a node affinity rule", TaskCall("ha.add-rule", name, "--prefer", "NODE"))
        raise Refused("Proxmox VE 9 has replaced HA groups with HA rules", hint=hint)
    if not group and runs_pve_8:
        hint = pvefleet_step("use an HA group", TaskCall("ha.add-group", name, "--prefer", "NODE"))
        raise Refused("Proxmox VE 8 does not support HA rules", hint=hint)
    if not group and view.groups.or_none:
        names = ", ".join(sorted(view.groups.value))
        hint = pvefleet_step("find out what delays the migration", TaskCall("ha.groups"))
        raise Refused(f"cannot change HA rules until these HA groups are migrated to rules: {names}", hint=hint)


def _runs_pve_8(view: HaModel) -> bool:
    """Return whether the cluster runs Proxmox VE 8. Refuse mixed versions, because an old CRM ignores all rules."""
    old = sorted(node for node, major in view.major_versions.items() if major < FIRST_VERSION_WITH_RULES)
    if not view.major_versions:
        raise Refused("the Proxmox VE version could not be read on any node")
    if old and len(old) < len(view.major_versions):
        message = f"cannot change HA rules or groups during an upgrade: Proxmox VE 8 still runs on {', '.join(old)}"
        raise Refused(message, hint="upgrade every node to Proxmox VE 9 first")
    return bool(old)
