"""What is set for an HA rule or group: as the file has it, and in a picture of HA where it would be otherwise."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, replace

from parsers.ha_groups_cfg import HaGroup
from parsers.ha_rules_cfg import HaRule
from pvefleet.cluster.ha_status import RuleKind
from pvefleet.cluster.ha_view import RULES_SINCE, HaView
from pvefleet.core.errors import Refused
from pvefleet.core.program import PROGRAM
from pvefleet.facts.cluster_facts import ClusterFacts

POSITIVE, NEGATIVE = "positive", "negative"


@dataclass(frozen=True, slots=True)
class RuleSettings:
    """A rule or a group.

    Attributes:
        type: in the words of the file; ``group`` for a group.
        guests: those that a rule names, by their sids. Guests name their group themselves.
        nodes: by their names in the cluster, with their priorities.
        options: all else that is not as usual, in the words of the file.
    """

    type: str
    guests: tuple[str, ...]
    nodes: tuple[tuple[str, int], ...]
    options: tuple[tuple[str, str], ...] = ()

    def with_options(self, changes: Mapping[str, str]) -> RuleSettings:
        """Return it with other options; an empty value takes one away."""
        merged = {name: value for name, value in {**dict(self.options), **changes}.items() if value}
        return replace(self, options=tuple(sorted(merged.items())))


def rules(view: HaView) -> Mapping[str, RuleSettings]:
    """Return every rule by its name; raise Refused where they were not read."""
    found = view.files.rules.value if view.files else None
    if found is None:
        raise Refused("the HA rules could not be read")
    return {one.id: _of_rule(one) for one in found}


def groups(view: HaView) -> Mapping[str, RuleSettings]:
    """Return every group by its name; raise Refused where they were not read."""
    found = view.files.groups.value if view.files else None
    if found is None:
        raise Refused("the HA groups could not be read")
    return {one.name: _of_group(one) for one in found}


def _of_rule(rule: HaRule) -> RuleSettings:
    usual = rule.type == RuleKind.NODE_AFFINITY and rule.affinity == POSITIVE
    options = dict(rule.extra) | {
        "strict": "1" if rule.strict else "",
        "disable": "1" if rule.disabled else "",
        "affinity": "" if usual else rule.affinity or "",
        "comment": rule.comment,
    }
    return RuleSettings(rule.type, tuple(sorted(set(rule.resources))), _nodes(rule.nodes)).with_options(options)


def _of_group(group: HaGroup) -> RuleSettings:
    options = dict(group.extra) | {
        "restricted": "1" if group.restricted else "",
        "nofailback": "1" if group.nofailback else "",
        "comment": group.comment,
    }
    return RuleSettings(RuleKind.GROUP, (), _nodes(group.nodes)).with_options(options)


def _nodes(nodes: tuple[tuple[str, int | None], ...]) -> tuple[tuple[str, int], ...]:
    return tuple(sorted((node, priority or 0) for node, priority in nodes))


def with_rules(facts: ClusterFacts, view: HaView, changes: Mapping[str, RuleSettings | None]) -> HaView:
    """Return HA as it would be with these rules; None: without the rule of that name."""
    aliases = {node.pve_name: node.name for node in facts.nodes}
    kept = tuple(rule for rule in view.rules or () if rule.id not in changes)
    new = (_rule(name, settings, aliases) for name, settings in changes.items() if settings)
    return replace(view, rules=(*kept, *new))


def _rule(name: str, settings: RuleSettings, aliases: Mapping[str, str]) -> HaRule:
    options = dict(settings.options)
    return HaRule(
        id=name,
        type=settings.type,
        resources=settings.guests,
        nodes=tuple((aliases.get(node, node), priority) for node, priority in settings.nodes),
        strict="strict" in options,
        affinity=options.get("affinity"),
        disabled="disable" in options,
        comment=options.get("comment", ""),
    )


def with_group(
    facts: ClusterFacts, view: HaView, name: str, settings: RuleSettings | None, guests: Mapping[str, str]
) -> HaView:
    """Return HA as it would be with this group, or without it, and with other groups for *guests*; empty: with none."""
    aliases = {node.pve_name: node.name for node in facts.nodes}
    others = {key: group for key, group in (view.groups or {}).items() if key != name}
    if settings:
        options = dict(settings.options)
        others[name] = HaGroup(
            name=name,
            nodes=tuple((aliases.get(node, node), priority) for node, priority in settings.nodes),
            restricted="restricted" in options,
            nofailback="nofailback" in options,
            comment=options.get("comment", ""),
        )
    resources = dict(view.resources or {})
    resources |= {
        sid: replace(resources[sid], group=group or None) for sid, group in guests.items() if sid in resources
    }
    return replace(view, groups=others, resources=resources)


def require_rules(view: HaView, name: str) -> None:
    """Raise Refused unless this is a cluster of Proxmox VE 9 whose groups have become rules."""
    if _old(view):
        hint = f"use an HA group: {PROGRAM} ha.add-group {name} --prefer NODE"
        raise Refused("Proxmox VE 8 does not support HA rules", hint=hint)
    if view.groups:
        names = ", ".join(sorted(view.groups))
        hint = f"find out what delays the migration: {PROGRAM} ha.groups"
        raise Refused(f"cannot change HA rules until these HA groups are migrated to rules: {names}", hint=hint)


def require_groups(view: HaView, name: str) -> None:
    """Raise Refused unless this is a cluster of Proxmox VE 8."""
    if not _old(view):
        hint = f"use a node affinity rule: {PROGRAM} ha.add-rule {name} --prefer NODE"
        raise Refused("Proxmox VE 9 has replaced HA groups with HA rules", hint=hint)


def _old(view: HaView) -> bool:
    """Does the cluster run Proxmox VE 8? One of both kinds is refused: an old HA manager ignores all rules."""
    old = sorted(node for node, major in view.majors.items() if major < RULES_SINCE)
    if not view.majors:
        raise Refused("the Proxmox VE version could not be read on any node")
    if old and len(old) < len(view.majors):
        message = f"cannot change HA rules or groups during an upgrade: Proxmox VE 8 still runs on {', '.join(old)}"
        raise Refused(message, hint="upgrade every node to Proxmox VE 9 first")
    return bool(old)
