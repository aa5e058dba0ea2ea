"""Steps that change one HA rule or group: done when its file says so, and the HA manager would follow it."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import dataclass, replace
from functools import partial

from pvefleet.cluster import cluster_health
from pvefleet.cluster.ha_status import RuleKind
from pvefleet.cluster.ha_view import HaView, ha_view
from pvefleet.cluster.membership import membership
from pvefleet.cluster.verdict import MET, Verdict, unmet
from pvefleet.core.errors import Refused
from pvefleet.engine.procedure import Command, Step
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.section import Section
from pvefleet.ha.ha_placement import followed
from pvefleet.ha.rule_settings import NEGATIVE, POSITIVE, RuleSettings, groups, rules, with_rules

READS = frozenset({Section.HA})
_SECONDS = 30.0
"""For each ``ha-manager``: it waits for its lock for 10 s."""
_WITHIN = 30.0
_LEAST: Mapping[str, int] = {RuleKind.RESOURCE_AFFINITY: 2, RuleKind.NODE_AFFINITY: 1}
"""With fewer guests ``ha-manager`` takes no such rule."""


def is_set(facts: ClusterFacts, *, name: str, wanted: RuleSettings | None, group: bool) -> Verdict:
    """Is that what the file says of a rule or group? None: there is none."""
    view = ha_view(facts, membership(facts))
    try:
        found = (groups if group else rules)(view).get(name)
    except Refused as refused:
        return unmet(refused.message)
    if found == wanted:
        return MET
    word = f"HA {'group' if group else 'rule'} {name}"
    if found is None:
        return unmet(f"{word} does not exist")
    return unmet(f"{word} exists" if wanted is None else f"{word} is currently set to: {told(found)}")


def is_followed(facts: ClusterFacts, *, name: str) -> Verdict:
    """Does the HA manager follow a rule that is switched on? It drops one that is at odds with another."""
    every, dropped, _ = followed(ha_view(facts, membership(facts)))
    for one in every:
        if one.kind is not RuleKind.GROUP and one.name == name and one.key in dropped:
            return unmet(f"the CRM ignores HA rule {name}: {dropped[one.key][0]}")
    return MET


def change(
    name: str,
    before: RuleSettings | None,
    after: RuleSettings | None,
    *,
    through: str,
    strange: Collection[str] = (),
    atomic: bool = False,
) -> Step:
    """Return the step that makes, changes or removes a rule or group, and can be taken back.

    Args:
        strange: guests that are not under HA: ``ha-manager`` takes no rule that names one.
        atomic: is the step complete without others?
    """
    step = replace(_change(name, before, after, through), atomic=atomic)
    back = before
    if before and (after is None or after.guests != before.guests):
        back = replace(before, guests=tuple(sid for sid in before.guests if sid not in strange))
        if len(back.guests) < _LEAST.get(back.type, 0):
            return step
    return replace(step, undo=_change(name, after, back, through, "/back"))


@dataclass(frozen=True, slots=True)
class RuleChange:
    """A rule as it is, and as it is to be; None: there is to be none. *strange*: guests in it that are not under HA."""

    name: str
    before: RuleSettings
    after: RuleSettings | None
    strange: tuple[str, ...]


def without_guests(facts: ClusterFacts, view: HaView, sids: Collection[str]) -> tuple[RuleChange, ...]:
    """Return what becomes of the rules that name these guests, once they are out of HA.

    One that is left with too few guests is removed. One that the HA manager would drop stays as it is: ``ha-manager``
    takes no change of it. Rules among guests come first: they are what the others have to fit.
    """
    managed = frozenset(view.resources or ()).difference(sids)
    found = []
    for name, before in rules(view).items() if not view.groups else ():
        if not frozenset(sids).isdisjoint(before.guests):
            left = tuple(sid for sid in before.guests if sid in managed)
            after = replace(before, guests=left) if len(left) >= _LEAST.get(before.type, 1) else None
            strange = tuple(sid for sid in before.guests if sid not in (view.resources or {}))
            found.append(RuleChange(name, before, after, strange))
    _, dropped, _ = followed(with_rules(facts, view, {one.name: one.after for one in found}))
    names = {name for kind, name in dropped if kind is not RuleKind.GROUP}
    kept = (one for one in found if one.name not in names)
    return tuple(sorted(kept, key=lambda one: (one.before.type != RuleKind.RESOURCE_AFFINITY, one.name)))


def _change(name: str, before: RuleSettings | None, after: RuleSettings | None, through: str, suffix: str = "") -> Step:
    group = (after or before or RuleSettings(RuleKind.GROUP, (), ())).type == RuleKind.GROUP
    word = "group" if group else "rule"
    verb = "remove" if after is None else "create" if before is None else "change"
    is_as = partial(is_set, name=name, group=group)
    return Step(
        id=f"{word}/{name}{suffix}",
        title=f"{verb} HA {word} {name}{f': {told(after)}' if after else ''}",
        reads=READS,
        gate=(partial(cluster_health.pmxcfs_writable, node=through), partial(is_as, wanted=before)),
        act=(Command(through, _argv(name, before, after, group=group), _SECONDS),),
        done=(partial(is_as, wanted=after),),
        settled=() if group or after is None else (partial(is_followed, name=name),),
        timeout=_WITHIN,
    )


def _argv(name: str, before: RuleSettings | None, after: RuleSettings | None, *, group: bool) -> tuple[str, ...]:
    if after is None:
        return ("ha-manager", "groupremove", name) if group else ("ha-manager", "rules", "remove", name)
    there = _words(before) if before else {}
    wanted = _words(after)
    if "affinity" in there and "affinity" not in wanted:
        wanted["affinity"] = POSITIVE
    changed = tuple(f"--{option}={value}" for option, value in wanted.items() if there.get(option) != value)
    gone = [option for option in there if option not in wanted]
    verb = "set" if before else "add"
    head = ("ha-manager", f"group{verb}", name) if group else ("ha-manager", "rules", verb, after.type, name)
    return (*head, *changed, *(("--delete", ",".join(gone)) if gone else ()))


def _words(settings: RuleSettings) -> dict[str, str]:
    """Return settings as ``ha-manager`` takes them."""
    guests = {"resources": ",".join(settings.guests)} if settings.guests else {}
    nodes = {"nodes": ",".join(f"{node}:{priority}" if priority else node for node, priority in settings.nodes)}
    return guests | (nodes if settings.nodes else {}) | dict(settings.options)


def told(settings: RuleSettings) -> str:
    """Return what a rule or group asks for, in a clause."""
    options = dict(settings.options)
    off = " (disabled)" if "disable" in options else ""
    guests = ", ".join(settings.guests)
    if settings.type == RuleKind.RESOURCE_AFFINITY:
        return f"keep {guests} {'apart' if options.get('affinity') == NEGATIVE else 'together'}{off}"
    guests = guests or "the group's resources"
    strict = bool({"strict", "restricted"} & options.keys())
    if options.get("affinity") == NEGATIVE:
        return f"{'never run' if strict else 'avoid running'} {guests} on {_ranked(settings)}{off}"
    return f"run {guests} {'only' if strict else 'preferably'} on {_ranked(settings)}{off}"


def _ranked(settings: RuleSettings) -> str:
    """Return the nodes, the best first, those that are alike together."""
    classes: dict[int, list[str]] = {}
    for node, priority in settings.nodes:
        classes.setdefault(priority, []).append(node)
    return ", then ".join(" or ".join(classes[priority]) for priority in sorted(classes, reverse=True))
