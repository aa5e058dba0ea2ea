"""The CRM's selection of a node for a resource, based on the active rules, the other resources and the load.

The result is the node that pve-ha-manager chooses, also in a tie. The ``basic`` scheduler counts guests. The ``static``
scheduler tries the guest on each node and compares the resulting loads (TOPSIS, with Proxmox VE's weights).
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from math import hypot, sqrt

from pvefleet.model.ha.rule_conflicts import kept_together
from pvefleet.model.ha.rule_kinds import RuleKind
from pvefleet.model.ha.rules import resolve_rules
from pvefleet.model.ha.state import HaModel

_FALLBACK_PRIORITY = -1
"""The priority of the nodes that a non-strict rule does not list."""
_WEIGHTS = (1 / 18, 2 / 18, 5 / 18, 10 / 18)
"""The weights of the mean and highest CPU load, followed by those of the mean and highest memory load."""
_DIGITS = 12
"""Scores are rounded to this many digits, because floating-point sums depend slightly on their order."""


@dataclass(frozen=True, slots=True)
class PlacementConstraints:
    """The constraints that the active rules and groups impose on each resource, by resource ID.

    Attributes:
        nodes: the allowed nodes with their priorities. A resource without an entry may run on any node.
        together_with: the resources that are kept together with the resource, including itself.
        apart_from: the resources that are kept apart from the resource.
        failback: for a resource in a group, whether the group lets it return to a node with a higher priority.
    """

    nodes: Mapping[str, Mapping[str, int]]
    together_with: Mapping[str, frozenset[str]]
    apart_from: Mapping[str, frozenset[str]]
    failback: Mapping[str, bool]


@dataclass(frozen=True, slots=True)
class Capacity:
    """The maximum usage of a guest, or the capacity of a node. A guest with 0 CPUs may use all CPUs of its node."""

    cpus: float
    memory: int


@dataclass(frozen=True, slots=True)
class PlacementRequest:
    """A resource for which a node must be selected.

    Attributes:
        node: its current node.
        maintenance_node: the node on which it ran before that node entered maintenance.
        failback: whether it moves to a node with a higher priority.
        recovering: whether it is being recovered. If not, it stays on its node if possible.
    """

    sid: str
    node: str
    maintenance_node: str | None
    failback: bool
    recovering: bool


def placement_constraints(view: HaModel) -> PlacementConstraints:
    """Return the constraints from the rules and groups that the CRM applies."""
    all_rules, _, bound = resolve_rules(view)
    in_force = [rule for rule in all_rules if rule.key in bound]
    nodes: dict[str, Mapping[str, int]] = {}
    rivals: dict[str, set[str]] = defaultdict(set)
    failback: dict[str, bool] = {}
    for rule in in_force:
        others = bound[rule.key]
        if rule.kind in (RuleKind.GROUP, RuleKind.NODE_AFFINITY):
            named = {node.node: node.priority for node in rule.nodes}
            wanted = {node: named.get(node, 0) for node in rule.target_nodes(view.nodes)}
            allowed = wanted if rule.strict else dict.fromkeys(view.nodes, _FALLBACK_PRIORITY) | wanted
            nodes |= dict.fromkeys((*rule.resources, *others), allowed)
            failback |= {} if rule.failback is None else dict.fromkeys(rule.resources, rule.failback)
        elif rule.positive is False:
            for sid in rule.resources:
                rivals[sid].update(rule.resources)
                rivals[sid].update(other for other, listed_sid in others.items() if listed_sid != sid)
            for sid, listed_sid in others.items():
                rivals[sid].update(other for other in rule.resources if other != listed_sid)
    apart = {sid: frozenset(others_apart - {sid}) for sid, others_apart in rivals.items()}
    return PlacementConstraints(nodes, kept_together(in_force), apart, failback)


class NodeLoads:
    """The placement of guests on the online nodes, and the resulting load of each node.

    Args:
        online: the nodes that may be selected.
        machines: the capacity of each of these nodes; None if the scheduler only counts guests.
        sizes: the maximum usage of each guest.
    """

    def __init__(
        self,
        online: Iterable[str],
        capacities: Mapping[str, Capacity] | None = None,
        sizes: Mapping[str, Capacity] | None = None,
    ) -> None:
        self.online = frozenset(online)
        self._names = sorted(self.online)
        self._capacities = capacities
        self._sizes = sizes or {}
        self._guests = Counter(dict.fromkeys(self._names, 0))
        self._cpus = dict.fromkeys(self._names, 0.0)
        self._memory = dict.fromkeys(self._names, 0)
        self._places: dict[str, tuple[str, ...]] = {}

    def place(self, sid: str, *nodes: str | None) -> None:
        """Set the nodes that a guest occupies. A migrating guest occupies two, of which the target is the last."""
        for node in self._places.get(sid, ()):
            self._count(sid, node, -1)
        self._places[sid] = tuple(node for node in nodes if node in self.online)
        for node in self._places[sid]:
            self._count(sid, node, 1)

    def nodes_of(self, sid: str) -> tuple[str, ...]:
        """Return the online nodes that a guest occupies."""
        return self._places.get(sid, ())

    def _count(self, sid: str, node: str, times: int) -> None:
        self._guests[node] += times
        if self._capacities is not None:
            size = self._sizes[sid]
            self._cpus[node] += times * (size.cpus or self._capacities[node].cpus)
            self._memory[node] += times * size.memory

    def best_node(self, sid: str, candidates: Iterable[str]) -> str:
        """Return the node in *candidates* with the best score for the guest. Ties go to the first node by name."""
        scores = self._guests if self._capacities is None else self._scores(self._sizes[sid], self._capacities)
        return min(candidates, key=lambda node: (scores[node], node))

    def _scores(self, guest: Capacity, capacities: Mapping[str, Capacity]) -> Mapping[str, float]:
        """Return each node's score for a guest, from -1 (best) to 0 (worst)."""
        cpus = [(self._cpus[name], guest.cpus or capacities[name].cpus, capacities[name].cpus) for name in self._names]
        memory = [(self._memory[name], guest.memory, capacities[name].memory) for name in self._names]
        rows = [_normalized(column) for column in (*_loads(cpus), *_loads(memory))]
        best = [min(column) * weight for column, weight in zip(rows, _WEIGHTS, strict=True)]
        worst = [max(column) * weight for column, weight in zip(rows, _WEIGHTS, strict=True)]
        scores = {}
        for index, name in enumerate(self._names):
            weighed = [column[index] * weight for column, weight in zip(rows, _WEIGHTS, strict=True)]
            to_best = hypot(*(value - ideal for value, ideal in zip(weighed, best, strict=True)))
            to_worst = hypot(*(value - ideal for value, ideal in zip(weighed, worst, strict=True)))
            scores[name] = -round(to_worst / (to_best + to_worst), _DIGITS) if to_best + to_worst else 0.0
        return scores


def _loads(nodes: Sequence[tuple[float, float, float]]) -> tuple[list[float], list[float]]:
    """Return the mean and the highest load of all nodes, with the guest placed on each node in turn.

    Args:
        nodes: for each node, its current usage, the guest's usage there, and its capacity.
    """
    before = [used / capacity for used, _, capacity in nodes]
    squares = sum(load * load for load in before)
    first, second = (*sorted(before, reverse=True), 0.0)[:2]
    means, highest = [], []
    for (used, added, capacity), load in zip(nodes, before, strict=True):
        after = (used + added) / capacity
        means.append(1 + sqrt(max(0.0, squares - load * load + after * after) / len(nodes)))
        highest.append(1 + max(after, second if load == first else first))
    return means, highest


def _normalized(column: Sequence[float]) -> list[float]:
    norm = hypot(*column)
    return [value / norm for value in column]


def select_node(request: PlacementRequest, constraints: PlacementConstraints, load: NodeLoads) -> str | None:
    """Return the node on which the resource should run, or None if no node is eligible."""
    candidates = candidate_nodes(request, constraints, load)
    return load.best_node(request.sid, candidates) if len(candidates) > 1 else next(iter(candidates), None)


def candidate_nodes(request: PlacementRequest, constraints: PlacementConstraints, load: NodeLoads) -> frozenset[str]:
    """Return the nodes among which the load decides. A single node means that the rules decide."""
    mate_nodes = _nodes_of_mates(request.sid, constraints, load)
    if _stays_without_failback(request, constraints, load, mate_nodes):
        return frozenset({request.node})
    eligible = balancing_nodes(request.sid, constraints, load)
    favorites = [*mate_nodes, request.maintenance_node, None if request.recovering else request.node]
    for node in favorites:
        if node is not None and node in eligible:
            return frozenset({node})
    return eligible


def _stays_without_failback(
    request: PlacementRequest, constraints: PlacementConstraints, load: NodeLoads, mate_nodes: Sequence[str]
) -> bool:
    """Check that the resource ignores node priorities, and that nothing else drives it from its node."""
    if request.failback or request.recovering or request.node not in load.online:
        return False
    if request.node not in constraints.nodes.get(request.sid, load.online):
        return False
    return request.node in mate_nodes or request.node not in _nodes_of_rivals(request.sid, constraints, load)


def balancing_nodes(sid: str, constraints: PlacementConstraints, load: NodeLoads) -> frozenset[str]:
    """Return the nodes that the load balancer may choose for the resource, whatever its failback setting is."""
    return _top_priority_nodes(sid, constraints, load) - _nodes_of_rivals(sid, constraints, load)


def _nodes_of_mates(sid: str, constraints: PlacementConstraints, load: NodeLoads) -> list[str]:
    """Return the nodes that have or are receiving resources kept together with *sid*, those with the most first."""
    places = (load.nodes_of(mate) for mate in constraints.together_with.get(sid, ()) if mate != sid)
    mates = Counter(nodes[-1] for nodes in places if nodes)
    return sorted(mates, key=lambda node: (-mates[node], node))


def _nodes_of_rivals(sid: str, constraints: PlacementConstraints, load: NodeLoads) -> set[str]:
    return {node for rival in constraints.apart_from.get(sid, ()) for node in load.nodes_of(rival)}


def why_no_node_is_eligible(sid: str, constraints: PlacementConstraints, load: NodeLoads) -> str:
    """Return a clause that explains why no node is eligible for the resource."""
    preferred = _top_priority_nodes(sid, constraints, load)
    if not load.online:
        return "no node is available"
    if not preferred:
        return f"a strict HA rule or group allows only {', '.join(sorted(constraints.nodes[sid]))}"
    rivals = {node: other for other in sorted(constraints.apart_from.get(sid, ())) for node in load.nodes_of(other)}
    blockers = (f"{rivals[node]} on {node}" for node in sorted(preferred) if node in rivals)
    return f"a resource affinity rule keeps {sid} apart from {', '.join(blockers)}"


def _top_priority_nodes(sid: str, constraints: PlacementConstraints, load: NodeLoads) -> frozenset[str]:
    """Return the online nodes with the highest priority among those on which the resource may run."""
    if sid not in constraints.nodes:
        return load.online
    priorities = {node: priority for node, priority in constraints.nodes[sid].items() if node in load.online}
    highest = max(priorities.values(), default=0)
    return frozenset(node for node, priority in priorities.items() if priority == highest)
