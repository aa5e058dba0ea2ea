"""Steps that change one HA rule or group. A step ends when the file has the change and the CRM would apply it."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial

from pvefleet.core.comments import CommentOwner
from pvefleet.core.errors import Refused
from pvefleet.core.grouping import grouped
from pvefleet.core.perl_text import escape_rule_comment
from pvefleet.core.stored_names import stored_as
from pvefleet.engine.commands import Command
from pvefleet.engine.comment_commands import with_comment_change
from pvefleet.engine.consequences import Consequences
from pvefleet.engine.reports.runs import GuestMove
from pvefleet.engine.steps import ActionStep, Revert, Step
from pvefleet.features.guests.steps.state_deviations import GuestPromise
from pvefleet.features.ha.rule_settings import (
    NEGATIVE,
    POSITIVE,
    RuleSettings,
    configured_settings,
    with_rules,
    with_settings,
)
from pvefleet.model import cluster_health
from pvefleet.model.cluster import Cluster
from pvefleet.model.ha.rule_kinds import RuleKind
from pvefleet.model.ha.rules import resolve_rules
from pvefleet.model.verdict import MET, Check, Verdict, unmet

_COMMAND_TIMEOUT = 30.0
"""The timeout of each ``ha-manager`` call, which may wait 10 s for its lock."""
_STEP_TIMEOUT = 30.0
_MIN_RESOURCES: Mapping[str, int] = {RuleKind.RESOURCE_AFFINITY: 2, RuleKind.NODE_AFFINITY: 1}
"""The minimum number of resources that ``ha-manager`` accepts for each type of rule."""
_CRM_REACTION_SECONDS = 15.0
"""Seconds until the CRM has requested the first moves. It reads its configuration once per 10 s cycle."""


def has_rule_settings(
    cluster: Cluster, *, name: str, wanted: RuleSettings | None, group: bool, replaced: str | None = None
) -> Verdict:
    """Check that the rule or group has the *wanted* settings or, if *wanted* is None, that it does not exist.

    *replaced* is the comment that the rule or group had before the change.
    """
    try:
        current = configured_settings(cluster.ha, wanted.comment if wanted else "", replaced, group=group).get(name)
    except Refused as refused:
        return unmet(refused.message)
    if current == wanted:
        return MET
    label = f"HA {'group' if group else 'rule'} {name}"
    if current is None:
        return unmet(f"{label} does not exist")
    return unmet(f"{label} exists" if wanted is None else f"{label} is currently set to: {describe_rule(current)}")


def is_rule_applied(cluster: Cluster, *, name: str) -> Verdict:
    """Check that the CRM does not drop the rule, as it does with an enabled rule that conflicts with another."""
    all_rules, dropped, _ = resolve_rules(cluster.ha)
    for rule in all_rules:
        if rule.kind is not RuleKind.GROUP and rule.name == name and rule.key in dropped:
            return unmet(f"the CRM ignores HA rule {name}: {dropped[rule.key][0]}")
    return MET


def change_rule_step(
    name: str,
    before: RuleSettings | None,
    after: RuleSettings | None,
    *,
    through: str,
    unmanaged: Collection[str] = (),
    gate: Sequence[Check] = (),
    consequences: Consequences | None = None,
    stable_for: float = 0.0,
    atomic: bool = False,
    is_undo: bool = False,
) -> ActionStep:
    """Return the step that creates, changes or removes a rule or group, with an undo if one is possible.

    Args:
        unmanaged: the rule's guests that are not HA resources. ``ha-manager`` rejects a rule that lists one.
        gate: further checks.
        consequences: replaces the consequences of this change alone.
    """
    group = any(settings.is_group for settings in (before, after) if settings)
    noun = "group" if group else "rule"
    verb = "remove" if after is None else "create" if before is None else "change"
    has_settings = partial(has_rule_settings, name=name, group=group)
    own_consequences = Consequences(changes_ha=partial(with_settings, name=name, settings=after, group=group))
    old_comment, new_comment = (settings.comment if settings else None for settings in (before, after))
    command = Command(through, _argv(name, before, after, unmanaged, group=group), _COMMAND_TIMEOUT)
    return ActionStep(
        id=f"{noun}/{name}{'/back' if is_undo else ''}",
        title=f"{verb} HA {noun} {name}{f': {describe_rule(after)}' if after else ''}",
        gate=(partial(cluster_health.is_pmxcfs_writable, node=through), partial(has_settings, wanted=before), *gate),
        act=(with_comment_change(command, CommentOwner(noun), name, old_comment, new_comment),),
        consequences=consequences or own_consequences,
        done=(partial(has_settings, wanted=after, replaced=old_comment),),
        settled=() if group or after is None else (partial(is_rule_applied, name=name),),
        timeout=_STEP_TIMEOUT + stable_for,
        stable_for=stable_for,
        revert=None if is_undo else _revert(name, before, after, through, unmanaged),
        atomic=atomic,
    )


@dataclass(frozen=True, slots=True)
class RuleChange:
    """A change of a rule. *after* is None if it is removed; *unmanaged* lists its guests that are not HA resources."""

    name: str
    before: RuleSettings
    after: RuleSettings | None
    unmanaged: tuple[str, ...] = field(metadata=stored_as("strange"))


def rule_changes_for_removal(cluster: Cluster, sids: Collection[str]) -> tuple[RuleChange, ...]:
    """Return the changes to the rules that are needed when the resources in *sids* are removed from HA.

    A rule with too few remaining resources is removed. A rule that the CRM would drop is left unchanged, because
    ``ha-manager`` refuses to change it. Resource affinity rules come first, because the others must be consistent with
    them.
    """
    view = cluster.ha
    managed = frozenset(view.resources.value).difference(sids)
    changes = []
    for name, before in configured_settings(view, group=False).items() if not view.groups.or_none else ():
        if not frozenset(sids).isdisjoint(before.guests):
            remaining = tuple(sid for sid in before.guests if sid in managed)
            after = replace(before, guests=remaining) if len(remaining) >= _MIN_RESOURCES.get(before.type, 1) else None
            unmanaged = tuple(sid for sid in before.guests if sid not in view.resources.value)
            changes.append(RuleChange(name, before, after, unmanaged))
    _, dropped, _ = resolve_rules(with_rules(cluster, view, {rule.name: rule.after for rule in changes}))
    names = {name for kind, name in dropped if kind is not RuleKind.GROUP}
    kept = (rule for rule in changes if rule.name not in names)
    return tuple(sorted(kept, key=lambda rule: (rule.before.type != RuleKind.RESOURCE_AFFINITY, rule.name)))


def change_rule_steps(
    rules: Sequence[RuleChange], *, through: str, gate: Sequence[Check] = (), together: bool = False
) -> tuple[Step, ...]:
    """Return a step for each change. With *together*, the steps share their consequences, which are checked once."""
    settings = {rule.name: rule.after for rule in rules}
    shared = Consequences(changes_ha=partial(with_rules, changes=settings)) if together else None
    return tuple(
        change_rule_step(
            rule.name,
            rule.before,
            rule.after,
            through=through,
            unmanaged=rule.unmanaged,
            gate=gate,
            consequences=shared,
        )
        for rule in rules
    )


def _revert(
    name: str, before: RuleSettings | None, after: RuleSettings | None, through: str, unmanaged: Collection[str]
) -> Revert | None:
    """Return the undo of a change, or None if the former rule would have too few HA resources."""
    restored = before
    if before and (after is None or after.guests != before.guests):
        restored = replace(before, guests=tuple(sid for sid in before.guests if sid not in unmanaged))
        if len(restored.guests) < _MIN_RESOURCES.get(restored.type, 0):
            return None
    return Revert.on_undo(change_rule_step(name, after, restored, through=through, unmanaged=unmanaged, is_undo=True))


def _argv(
    name: str, before: RuleSettings | None, after: RuleSettings | None, unmanaged: Collection[str], *, group: bool
) -> tuple[str, ...]:
    if after is None:
        return ("ha-manager", "groupremove", name) if group else ("ha-manager", "rules", "remove", name)
    current = _ha_manager_options(before) if before else {}
    wanted = _ha_manager_options(after)
    if "affinity" in current and "affinity" not in wanted:
        wanted["affinity"] = POSITIVE
    values = {option: value for option, value in wanted.items() if current.get(option) != value}
    if not group and after.guests and frozenset(unmanaged).isdisjoint(after.guests):
        # pve-ha-manager 5.1.2 and 5.1.3 need this option even if it is unchanged.
        values["resources"] = wanted["resources"]
    if "comment" in values and not group:
        values["comment"] = escape_rule_comment(values["comment"])
    changed = tuple(f"--{option}={value}" for option, value in values.items())
    deleted = [option for option in current if option not in wanted]
    verb = "set" if before else "add"
    head = ("ha-manager", f"group{verb}", name) if group else ("ha-manager", "rules", verb, after.type, name)
    return (*head, *changed, *(("--delete", ",".join(deleted)) if deleted else ()))


def _ha_manager_options(settings: RuleSettings) -> dict[str, str]:
    """Return the settings as options for ``ha-manager``."""
    guests = {"resources": ",".join(settings.guests)} if settings.guests else {}
    nodes = {"nodes": ",".join(f"{node}:{priority}" if priority else node for node, priority in settings.nodes)}
    return guests | (nodes if settings.nodes else {}) | dict(settings.options)


def describe_rule(settings: RuleSettings) -> str:
    """Return a clause that describes what a rule or group requires."""
    options = dict(settings.options)
    disabled_note = " (disabled)" if "disable" in options else ""
    guests = ", ".join(settings.guests)
    if settings.type == RuleKind.RESOURCE_AFFINITY:
        return f"keep {guests} {'apart' if options.get('affinity') == NEGATIVE else 'together'}{disabled_note}"
    guests = guests or "the group's resources"
    strict = bool({"strict", "restricted"} & options.keys())
    if options.get("affinity") == NEGATIVE:
        return f"{'never run' if strict else 'avoid running'} {guests} on {_describe_nodes(settings)}{disabled_note}"
    return f"run {guests} {'only' if strict else 'preferably'} on {_describe_nodes(settings)}{disabled_note}"


def _describe_nodes(settings: RuleSettings) -> str:
    """Describe the nodes by decreasing priority, joining those of equal priority with "or"."""
    classes = grouped((priority, node) for node, priority in settings.nodes)
    return ", then ".join(" or ".join(classes[priority]) for priority in sorted(classes, reverse=True))


def promises_for_moves(cluster: Cluster, moves: Sequence[GuestMove]) -> tuple[GuestPromise, ...]:
    """Promise that the guests which the plan moves are running afterwards. HA chooses the node."""
    moving = {move.guest for move in moves if move.target and move.starts}
    guests = cluster.guests
    return tuple(GuestPromise(guest.vmid, guest.type, running=True) for guest in guests if guest.vmid in moving)


def pause_before(promises: Sequence[GuestPromise]) -> float:
    """Return ``stable_for`` for the step before the verification, which would pass before HA has touched any guest."""
    return _CRM_REACTION_SECONDS if promises else 0.0
