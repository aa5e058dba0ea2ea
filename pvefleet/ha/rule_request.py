"""What an operator wants of an HA rule or group, and the settings that it comes to.

The same words serve both. ``--prefer pve03,pve01`` becomes priorities, where a higher one is preferred; where a rule
among its guests rules several priorities out, all nodes are alike.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import dataclass, replace

from pvefleet.cluster.ha_status import RuleKind
from pvefleet.cluster.ha_view import HaView
from pvefleet.cluster.membership import membership
from pvefleet.core.errors import Refused, UsageError
from pvefleet.core.node_name import hint_at
from pvefleet.core.program import PROGRAM
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.guests.guest_inventory import Guest
from pvefleet.guests.guest_list import choose
from pvefleet.guests.selector import Selector, TermKind, parse
from pvefleet.ha.guest_steps import release
from pvefleet.ha.ha_placement import constraints
from pvefleet.ha.rule_settings import NEGATIVE, RuleSettings

_AVOIDS_SINCE = (9, 2, 11)
"""The release from which on a rule can name the nodes that its guests avoid."""


@dataclass(frozen=True, slots=True)
class RuleWish:
    """What is wanted of a rule or group. What is empty or None stays as it is.

    Attributes:
        guests: a selector of those that it is about, in the place of all others.
        more, fewer: selectors of guests that come to it, and that leave it.
        prefer: the nodes where its guests are to be, the best first; those that stand together are alike.
        avoid: the nodes where they are not to be.
        affinity: ``positive`` keeps the guests together, ``negative`` apart.
        strict: may they be nowhere else?
        off: is it switched off?
        failback: do the guests of a group go back to a better node?
    """

    guests: str = ""
    more: str = ""
    fewer: str = ""
    prefer: tuple[tuple[str, ...], ...] = ()
    avoid: tuple[str, ...] = ()
    affinity: str = ""
    strict: bool | None = None
    comment: str | None = None
    off: bool | None = None
    failback: bool | None = None


def sid_of(guest: Guest) -> str:
    """Return the name by which HA knows a guest."""
    return f"{'vm' if guest.type == 'qemu' else 'ct'}:{guest.vmid}"


def not_an_ha_resource(vmid: int) -> UsageError:
    """Return the error for a guest that a command requires to be an HA resource."""
    return UsageError(f"guest {vmid} is not an HA resource", hint=f"add it to HA first: {PROGRAM} ha.add {vmid}")


def under_ha(facts: ClusterFacts, view: HaView, text: str) -> tuple[str, ...]:
    """Return the guests under HA that a selector means. One that is called by its number or name has to be under HA."""
    selector = parse(text)
    chosen, managed = choose(facts, selector).guests, view.resources
    if managed is None or not chosen:
        raise Refused("the guest list or the HA resource configuration could not be read")
    outside = [guest for guest in chosen if sid_of(guest) not in managed]
    called = [guest for guest in outside if _is_called(guest, selector)]
    if called or len(outside) == len(chosen):
        strange = ",".join(str(guest.vmid) for guest in called or outside)
        hint = f"add them to HA first: {PROGRAM} ha.add {strange}"
        raise UsageError(f"these guests are not HA resources: {strange}", hint=hint)
    return tuple(sid_of(guest) for guest in chosen if sid_of(guest) in managed)


def _is_called(guest: Guest, selector: Selector) -> bool:
    return any(
        term.first == term.last == guest.vmid if term.kind is TermKind.RANGE else term.value == guest.name
        for term in selector.terms
        if term.kind in (TermKind.RANGE, TermKind.NAME) and not term.excludes
    )


def wished_rule(
    facts: ClusterFacts, view: HaView, name: str, wish: RuleWish, before: RuleSettings | None
) -> RuleSettings:
    """Return what is to be set for a rule that is so far as *before*; None: there is none."""
    if before is None:
        kind = RuleKind.RESOURCE_AFFINITY if wish.affinity else RuleKind.NODE_AFFINITY
        before = RuleSettings(kind, (), ())
    _require_fit(name, wish, before)
    settings = replace(before, guests=_members(facts, view, wish, before))
    if not settings.guests:
        hint = f"remove the rule instead: {PROGRAM} ha.remove-rule {name}"
        raise UsageError(f"HA rule {name} would have no resources left", hint=hint)
    settings = settings.with_options(_options(wish))
    if wish.prefer or wish.avoid:
        away = bool(wish.avoid) and _all_know_avoiding(facts)
        nodes = wished_nodes(facts, wish, alike=is_among_guests(view, settings.guests), away=away)
        return replace(settings, nodes=nodes).with_options({"affinity": NEGATIVE if away else ""})
    return settings


def wished_group(facts: ClusterFacts, wish: RuleWish, before: RuleSettings | None) -> RuleSettings:
    """Return what is to be set for a group that is so far as *before*; None: there is none."""
    settings = before or RuleSettings(RuleKind.GROUP, (), ())
    if wish.prefer or wish.avoid:
        settings = replace(settings, nodes=wished_nodes(facts, wish))
    wanted = {
        "comment": wish.comment,
        "restricted": _flag(wish.strict),
        "nofailback": _flag(None if wish.failback is None else not wish.failback),
    }
    return settings.with_options({name: value for name, value in wanted.items() if value is not None})


def _options(wish: RuleWish) -> dict[str, str]:
    """Return the options of a rule that change; an empty value takes one away."""
    wanted = {
        "comment": wish.comment,
        "disable": _flag(wish.off),
        "strict": _flag(wish.strict),
        "affinity": wish.affinity or None,
    }
    return {name: value for name, value in wanted.items() if value is not None}


def _flag(wanted: bool | None) -> str | None:
    return None if wanted is None else "1" if wanted else ""


def _require_fit(name: str, wish: RuleWish, rule: RuleSettings) -> None:
    if rule.type == RuleKind.RESOURCE_AFFINITY:
        if wish.prefer or wish.avoid:
            hint = "create a separate node affinity rule"
            raise UsageError(f"HA rule {name} is a resource affinity rule and cannot list nodes", hint=hint)
        if wish.strict is not None:
            raise UsageError(f"HA rule {name} is a resource affinity rule, which is always strict")
    elif wish.affinity:
        message = f"HA rule {name} is a node affinity rule and cannot keep resources together or apart"
        raise UsageError(message, hint="create a separate resource affinity rule")


def _members(facts: ClusterFacts, view: HaView, wish: RuleWish, before: RuleSettings) -> tuple[str, ...]:
    """Return a rule's guests. Where they change, ha-manager takes none that is not under HA: such a one leaves it."""
    found = wished_guests(facts, view, wish, before.guests)
    if found == set(before.guests):
        return before.guests
    return tuple(sorted(found.intersection(view.resources or ())))


def wished_guests(facts: ClusterFacts, view: HaView, wish: RuleWish, before: Collection[str]) -> set[str]:
    """Return the guests that are to be in a rule or group that has had those of *before*."""
    found = set(under_ha(facts, view, wish.guests) if wish.guests else before)
    found.update(under_ha(facts, view, wish.more) if wish.more else ())
    return found.difference(map(sid_of, choose(facts, parse(wish.fewer)).guests) if wish.fewer else ())


def is_among_guests(view: HaView, guests: Collection[str]) -> bool:
    """Is any of these guests in a rule that keeps guests together or apart? Then nodes have one priority alone."""
    among = (one for one in constraints(view) if one.kind is RuleKind.RESOURCE_AFFINITY and not one.disabled)
    return any(not set(guests).isdisjoint(one.resources) for one in among)


def wished_nodes(
    facts: ClusterFacts, wish: RuleWish, *, alike: bool = False, away: bool = False
) -> tuple[tuple[str, int], ...]:
    """Return the nodes to be named, with their priorities.

    Args:
        alike: is the order of no account?
        away: can those be named that are to be avoided? Else it is all others.
    """
    if wish.avoid:
        avoided = known_nodes(facts, wish.avoid)
        others = set(_cluster_nodes(facts).values()).difference(avoided)
        if not others:
            raise UsageError("--avoid excludes every node of the cluster", hint="allow at least one node")
        return tuple((node, 0) for node in sorted(avoided if away else others))
    found: dict[str, int] = {}
    for priority, names in enumerate(reversed(wish.prefer), 1):
        found |= dict.fromkeys(known_nodes(facts, names), 0 if alike or len(wish.prefer) == 1 else priority)
    return tuple(sorted(found.items()))


def _cluster_nodes(facts: ClusterFacts) -> dict[str, str]:
    """Return the cluster's nodes, by their names in hosts.toml and in the cluster, each with the latter."""
    names = {node.name: node.pve_name for node in facts.nodes}
    peers = [peer.name for peer in membership(facts).peers] or list(names)
    return {word: names.get(peer, peer) for peer in peers for word in (names.get(peer, peer), peer)}


def known_nodes(facts: ClusterFacts, names: Sequence[str]) -> list[str]:
    """Return nodes by their names in the cluster; one that it does not have is an error."""
    nodes = _cluster_nodes(facts)
    strange = [name for name in names if name not in nodes]
    if strange:
        raise UsageError(f"the cluster has no node {strange[0]}", hint=hint_at(strange[0], sorted(set(nodes.values()))))
    return [nodes[name] for name in names]


def _all_know_avoiding(facts: ClusterFacts) -> bool:
    peers = {peer.name for peer in membership(facts).peers}
    return all(release(node) >= _AVOIDS_SINCE for node in facts.nodes if node.name in peers)
