"""Rules that the HA manager drops because they cannot be followed, alone or together; the reasons in its own terms.

PVE checks this when a rule is written, and again, silently, whenever the manager reads the file: a rule that was right
can fall away when a node leaves the cluster or a guest leaves HA.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass

from pvefleet.cluster.ha_status import NodePriority, RuleKind
from pvefleet.core.formatting import count

Key = tuple[RuleKind, str]
"""What tells a rule or group from all others: a group and a rule may have the same name."""
_MOST_NAMES = 4


@dataclass(frozen=True, slots=True)
class Constraint:
    """A rule or a group, in the one form that verdicts are computed on.

    Attributes:
        type, affinity: in the words of the file.
        resources: the guests it speaks of.
        nodes: for node affinity and groups.
        strict: may its guests run on these nodes only, or, where it is negative, never on them?
        positive: together or to the nodes; False: apart or away from the nodes; None: a word that is not known here.
        failback: does a group let its guests return to a better node? None where it says nothing about it.
    """

    name: str
    kind: RuleKind
    type: str
    resources: tuple[str, ...]
    nodes: tuple[NodePriority, ...]
    strict: bool
    positive: bool | None
    affinity: str | None
    disabled: bool
    failback: bool | None
    comment: str

    @property
    def key(self) -> Key:
        """What tells it from all others."""
        return self.kind, self.name

    def wanted(self, every: Collection[str]) -> frozenset[str]:
        """Return the nodes where it wants its guests; a negative one names the others of *every* node."""
        named = frozenset(node.node for node in self.nodes)
        return frozenset(every) - named if self.positive is False else named


def conflicts(constraints: Sequence[Constraint], nodes: Collection[str] | None) -> Mapping[Key, tuple[str, ...]]:
    """Return the rules that are dropped, by their key, each with the reasons.

    Args:
        constraints: all of them; those that are switched off take no part.
        nodes: the nodes of the cluster; None where they are not known.
    """
    live = [one for one in constraints if not one.disabled]
    by_nodes = [one for one in live if one.kind in (RuleKind.NODE_AFFINITY, RuleKind.GROUP)]
    among = [one for one in live if one.kind is RuleKind.RESOURCE_AFFINITY]
    apart = [one for one in among if one.positive is False]
    joined = kept_together(live)
    of_guest: dict[str, list[Constraint]] = defaultdict(list)
    for one in by_nodes:
        for sid in set(one.resources):
            of_guest[sid].append(one)
    reasons = (
        *_two_node_rules(of_guest),
        *_away(by_nodes, nodes),
        *_sizes(among, nodes),
        *_together_and_apart(apart, joined),
        *_priorities(among, of_guest),
        *_joined(joined, of_guest),
        *_too_few_nodes(apart, of_guest, nodes),
    )
    found: dict[Key, dict[str, None]] = defaultdict(dict)
    for one, reason in reasons:
        found[one.key][reason] = None
    return {key: tuple(told) for key, told in found.items()}


@dataclass(frozen=True, slots=True)
class Together:
    """Rules that keep guests together and share some of them: the HA manager makes them one."""

    rules: tuple[Constraint, ...]
    guests: frozenset[str]


def kept_together(constraints: Iterable[Constraint]) -> tuple[Together, ...]:
    """Return the rules that keep guests together, joined as the HA manager joins them.

    It takes the rules by their first guest, and adds each to the first set that it shares a guest with. So a rule that
    links two sets goes to one of them, and leaves the other alone.
    """
    positive = [one for one in constraints if one.kind is RuleKind.RESOURCE_AFFINITY and one.positive]
    sets: list[tuple[list[Constraint], set[str]]] = []
    first: dict[str, int] = {}
    for one in sorted(positive, key=lambda rule: (min(rule.resources, default=""), rule.name)):
        at = min((first[sid] for sid in one.resources if sid in first), default=len(sets))
        if at == len(sets):
            sets.append(([], set()))
        sets[at][0].append(one)
        sets[at][1].update(one.resources)
        first |= {sid: min(at, first.get(sid, at)) for sid in one.resources}
    return tuple(Together(tuple(rules), frozenset(guests)) for rules, guests in sets)


def companions(followed: Sequence[Constraint]) -> Mapping[Key, Mapping[str, str]]:
    """Return by rule in force the guests that it binds without naming them, each with the one that it names."""
    joined = kept_together(followed)
    sets_of = _sets_by_guest(joined)
    found = {}
    for one in followed:
        first: dict[int, str] = {}
        for sid in one.resources:
            for at in sets_of.get(sid, ()):
                first.setdefault(at, sid)
        found[one.key] = {
            other: sid for at, sid in first.items() for other in sorted(joined[at].guests.difference(one.resources))
        }
    return found


def _sets_by_guest(joined: Sequence[Together]) -> Mapping[str, Sequence[int]]:
    """Return in which of the sets each guest is, by their places."""
    found: dict[str, list[int]] = defaultdict(list)
    for at, one in enumerate(joined):
        for sid in one.guests:
            found[sid].append(at)
    return found


_Reasons = Iterator[tuple[Constraint, str]]
_OfGuest = Mapping[str, Sequence[Constraint]]
"""The node affinity rules and groups of each guest."""


def _two_node_rules(of_guest: _OfGuest) -> _Reasons:
    for sid, rules in of_guest.items():
        if len(rules) > 1:
            for one in rules:
                others = [other.name for other in rules[: _MOST_NAMES + 1] if other is not one]
                yield one, f"{sid} is also in another node affinity rule: {shortened(others, of=len(rules) - 1)}"


def _away(by_nodes: Iterable[Constraint], nodes: Collection[str] | None) -> _Reasons:
    for one in by_nodes:
        if one.positive is False:
            if nodes is not None and len(one.nodes) >= len(nodes):
                yield one, "the rule excludes every node of the cluster"
            if any(node.priority for node in one.nodes):
                yield one, "a negative node affinity rule cannot have node priorities"


def _sizes(among: Iterable[Constraint], nodes: Collection[str] | None) -> _Reasons:
    for one in among:
        members = len(set(one.resources))
        if members < 2:
            yield one, "a resource affinity rule needs at least two resources"
        elif one.positive is False and nodes is not None and members > len(nodes):
            yield one, f"the rule keeps {members} resources apart, but the cluster has only {count(len(nodes), 'node')}"


def _together_and_apart(apart: Iterable[Constraint], joined: Sequence[Together]) -> _Reasons:
    """Guests that are kept together, directly or through others, cannot be kept apart."""
    sets_of = _sets_by_guest(joined)
    for other in apart:
        shared = Counter(at for sid in set(other.resources) for at in sets_of.get(sid, ()))
        for rules in (joined[at].rules for at, common in shared.items() if common > 1):
            yield other, f"the rule separates resources that are kept together by {_names(rules)}"
            for rule in rules:
                together = rule.name
                if len(set(rule.resources).intersection(other.resources)) < 2:
                    together += f" and {_names([one for one in rules if one is not rule])}"
                yield rule, f"rule {other.name} separates resources that are kept together by {together}"


def _priorities(among: Iterable[Constraint], of_guest: _OfGuest) -> _Reasons:
    for one in among:
        paired = _paired(one.resources, of_guest)
        if any(len({node.priority for node in other.nodes}) > 1 for other in paired):
            yield one, "one of the rule's resources is also in a node affinity rule with different node priorities"
            for other in paired:
                yield (
                    other,
                    f"a resource is also in resource affinity rule {one.name}, so node priorities must be equal",
                )


def _joined(joined: Iterable[Together], of_guest: _OfGuest) -> _Reasons:
    """Guests that are kept together, directly or through others, may have one node affinity rule between them."""
    for group in joined:
        paired = _paired(sorted(group.guests), of_guest)
        if len(paired) > 1:
            reason = f"resources that are kept together are in different node affinity rules: {_names(paired)}"
            yield from ((one, reason) for one in (*group.rules, *paired))


def _too_few_nodes(apart: Iterable[Constraint], of_guest: _OfGuest, nodes: Collection[str] | None) -> _Reasons:
    for one in apart:
        paired = _paired(one.resources, of_guest)
        if nodes is None and any(other.positive is False for other in paired):
            continue
        located = {sid for sid in one.resources if sid in of_guest}
        allowed = {node for other in paired for node in other.wanted(nodes or ())}
        if len(allowed) < len(located):
            reason = (
                f"rule {one.name} keeps {len(located)} resources apart, but their node affinity rules allow only "
                f"{count(len(allowed), 'node')}"
            )
            yield from ((each, reason) for each in (one, *paired))


def _paired(resources: Iterable[str], of_guest: _OfGuest) -> tuple[Constraint, ...]:
    return tuple({one.key: one for sid in resources for one in of_guest.get(sid, ())}.values())


def _names(rules: Iterable[Constraint]) -> str:
    return shortened([one.name for one in rules])


def shortened(names: Sequence[str], *, of: int = 0) -> str:
    """Return the first few names, and how many more there are; *of* says how many where these are not all."""
    more = max(of, len(names)) - _MOST_NAMES
    return ", ".join(names[:_MOST_NAMES]) + (f" and {more} more" if more > 0 else "")
