"""Which node the HA manager chooses for a guest: by the rules in force, by who is there, and by load.

It decides as ``select_service_node`` of pve-ha-manager does, with its ties. ``basic`` counts guests. ``static`` puts
the guest on every node in turn, and compares how full the nodes are then (TOPSIS, with Proxmox VE's weights).
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from math import hypot, sqrt

from pvefleet.cluster.ha_status import RuleKind
from pvefleet.cluster.ha_view import HaView
from pvefleet.ha.ha_conflicts import kept_together
from pvefleet.ha.ha_placement import followed

_FALLBACK = -1
"""The priority of the nodes that a rule does not name, where it is not strict."""
_WEIGHTS = (1 / 18, 2 / 18, 5 / 18, 10 / 18)
"""Of the mean and the highest load of the processors, and of the memory."""
_DIGITS = 12
"""Scores that differ by less are equal: sums of the same numbers in another order are not quite."""


@dataclass(frozen=True, slots=True)
class Bonds:
    """What rules and groups in force say of each guest.

    Attributes:
        nodes: the nodes where it may be, with their priorities; a guest that is missing may be anywhere.
        mates: the guests that are kept where it is, and itself.
        rivals: the guests that are kept away from it.
        failback: of guests in a group, whether it lets them go back to a better node.
    """

    nodes: Mapping[str, Mapping[str, int]]
    mates: Mapping[str, frozenset[str]]
    rivals: Mapping[str, frozenset[str]]
    failback: Mapping[str, bool]


@dataclass(frozen=True, slots=True)
class Size:
    """What a guest may take at most, or a node has. A guest with 0 processors may take all that its node has."""

    cpus: float
    memory: int


@dataclass(frozen=True, slots=True)
class Wish:
    """A guest that is to be placed.

    Attributes:
        node: where it is.
        home: where it was before that node's maintenance.
        failback: does it go to a better node?
        anywhere: is it to be started anew? Else it stays if it can.
    """

    sid: str
    node: str
    home: str | None
    failback: bool
    anywhere: bool


def bonds(view: HaView) -> Bonds:
    """Return what the rules and groups say that the HA manager follows."""
    every, _, bound = followed(view)
    in_force = [one for one in every if one.key in bound]
    nodes: dict[str, Mapping[str, int]] = {}
    mates: dict[str, frozenset[str]] = {}
    rivals: dict[str, set[str]] = defaultdict(set)
    failback: dict[str, bool] = {}
    for one in in_force:
        others = bound[one.key]
        if one.kind in (RuleKind.GROUP, RuleKind.NODE_AFFINITY):
            named = {node.node: node.priority for node in one.nodes}
            wanted = {node: named.get(node, 0) for node in one.wanted(view.nodes)}
            allowed = wanted if one.strict else dict.fromkeys(view.nodes, _FALLBACK) | wanted
            nodes |= dict.fromkeys((*one.resources, *others), allowed)
            failback |= {} if one.failback is None else dict.fromkeys(one.resources, one.failback)
        elif one.positive is False:
            for sid in one.resources:
                rivals[sid].update(one.resources)
                rivals[sid].update(other for other, through in others.items() if through != sid)
            for sid, through in others.items():
                rivals[sid].update(other for other in one.resources if other != through)
    for group in kept_together(in_force):
        for sid in group.guests:
            mates[sid] = mates[sid] | group.guests if sid in mates else group.guests
    apart = {sid: frozenset(found - {sid}) for sid, found in rivals.items()}
    return Bonds(nodes, mates, apart, failback)


class Load:
    """Who takes a place on which of the online nodes, and how full that makes them.

    Args:
        online: the nodes that may be chosen.
        machines: what each of them has; None where guests are counted.
        sizes: what guests may take at most.
    """

    def __init__(
        self, online: Iterable[str], machines: Mapping[str, Size] | None = None, sizes: Mapping[str, Size] | None = None
    ) -> None:
        self.online = frozenset(online)
        self._names = sorted(self.online)
        self._machines = machines
        self._sizes = sizes or {}
        self._guests = Counter(dict.fromkeys(self._names, 0))
        self._cpus = dict.fromkeys(self._names, 0.0)
        self._memory = dict.fromkeys(self._names, 0)
        self._places: dict[str, tuple[str, ...]] = {}

    def put(self, sid: str, *nodes: str | None) -> None:
        """Say where a guest takes its place from now on: on its way on two nodes, the one that it goes to last."""
        for node in self._places.get(sid, ()):
            self._count(sid, node, -1)
        self._places[sid] = tuple(node for node in nodes if node in self.online)
        for node in self._places[sid]:
            self._count(sid, node, 1)

    def places(self, sid: str) -> tuple[str, ...]:
        """Return the online nodes where a guest takes a place."""
        return self._places.get(sid, ())

    def _count(self, sid: str, node: str, times: int) -> None:
        self._guests[node] += times
        if self._machines is not None:
            size = self._sizes[sid]
            self._cpus[node] += times * (size.cpus or self._machines[node].cpus)
            self._memory[node] += times * size.memory

    def best(self, sid: str, among: Iterable[str]) -> str:
        """Return the node that is to take a guest; of equal ones the first by name."""
        scores = self._guests if self._machines is None else self._scores(self._sizes[sid], self._machines)
        return min(among, key=lambda node: (scores[node], node))

    def _scores(self, guest: Size, machines: Mapping[str, Size]) -> Mapping[str, float]:
        """Return how bad each node is for a guest, from -1 to 0."""
        cpus = [(self._cpus[name], guest.cpus or machines[name].cpus, machines[name].cpus) for name in self._names]
        memory = [(self._memory[name], guest.memory, machines[name].memory) for name in self._names]
        rows = [_normed(column) for column in (*_loads(cpus), *_loads(memory))]
        best = [min(column) * weight for column, weight in zip(rows, _WEIGHTS, strict=True)]
        worst = [max(column) * weight for column, weight in zip(rows, _WEIGHTS, strict=True)]
        scores = {}
        for at, name in enumerate(self._names):
            weighed = [column[at] * weight for column, weight in zip(rows, _WEIGHTS, strict=True)]
            to_best = hypot(*(one - other for one, other in zip(weighed, best, strict=True)))
            to_worst = hypot(*(one - other for one, other in zip(weighed, worst, strict=True)))
            scores[name] = -round(to_worst / (to_best + to_worst), _DIGITS) if to_best + to_worst else 0.0
        return scores


def _loads(nodes: Sequence[tuple[float, float, float]]) -> tuple[list[float], list[float]]:
    """Return the mean and the highest load of all nodes, with the guest on each of them in turn.

    Args:
        nodes: for each what is taken, what the guest would take, and what there is.
    """
    before = [taken / whole for taken, _, whole in nodes]
    squares = sum(load * load for load in before)
    first, second = (*sorted(before, reverse=True), 0.0)[:2]
    means, highest = [], []
    for (taken, more, whole), load in zip(nodes, before, strict=True):
        after = (taken + more) / whole
        means.append(1 + sqrt(max(0.0, squares - load * load + after * after) / len(nodes)))
        highest.append(1 + max(after, second if load == first else first))
    return means, highest


def _normed(column: Sequence[float]) -> list[float]:
    norm = hypot(*column)
    return [value / norm for value in column]


def choose(wish: Wish, bonds: Bonds, load: Load) -> str | None:
    """Return the node where a guest is to be; None where no node may take it."""
    allowed, preferred = _by_nodes(wish.sid, bonds, load)
    apart = {node for sid in bonds.rivals.get(wish.sid, ()) for node in load.places(sid)}
    mates = (load.places(sid) for sid in bonds.mates.get(wish.sid, ()) if sid != wish.sid)
    together = Counter(places[-1] for places in mates if places)
    may_stay = wish.node in allowed and (wish.node in together or wish.node not in apart)
    if may_stay and not (wish.anywhere or wish.failback):
        return wish.node
    left = preferred - apart
    if with_mates := together.keys() & left:
        left = frozenset({min(with_mates, key=lambda node: (-together[node], node))})
    if wish.home in left:
        return wish.home
    if not wish.anywhere and wish.node in left:
        return wish.node
    return load.best(wish.sid, left) if left else None


def obstacles(sid: str, bonds: Bonds, load: Load) -> str:
    """Return why no node may take a guest, in a clause."""
    _, preferred = _by_nodes(sid, bonds, load)
    if not load.online:
        return "no node is online"
    if not preferred:
        return f"a strict HA rule or group allows only {', '.join(sorted(bonds.nodes[sid]))}"
    rivals = {node: other for other in sorted(bonds.rivals.get(sid, ())) for node in load.places(other)}
    there = (f"{rivals[node]} on {node}" for node in sorted(preferred) if node in rivals)
    return f"a resource affinity rule keeps {sid} apart from {', '.join(there)}"


def _by_nodes(sid: str, bonds: Bonds, load: Load) -> tuple[frozenset[str], frozenset[str]]:
    """Return the online nodes where a guest may be, and those of the highest priority among them."""
    priorities = bonds.nodes.get(sid)
    if priorities is None:
        return load.online, load.online
    allowed = load.online.intersection(priorities)
    highest = max((priorities[node] for node in allowed), default=0)
    return allowed, frozenset(node for node in allowed if priorities[node] == highest)
