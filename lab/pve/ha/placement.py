"""Pure node selection for HA resources, based on affinity rules or groups, current placement and guest counts."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field

from .section import Section


@dataclass(frozen=True, slots=True)
class Preference:
    """A resource's node affinity: nodes with priorities, of which the highest is preferred.

    `strict` forbids all other nodes. `away` inverts the rule, so that `nodes` are the nodes to avoid.
    """

    nodes: Mapping[str, int]
    strict: bool
    away: bool = False

    def rank(self, node: str) -> int | None:
        """Return the node's priority, or None if the resource must not run there."""
        if (node in self.nodes) != self.away:
            return 0 if self.away else self.nodes[node]
        return None if self.strict else -1


@dataclass(frozen=True, slots=True)
class Affinities:
    """The placement constraints: node affinities by service ID, and sets of resources to keep together or apart."""

    preferences: Mapping[str, Preference] = field(default_factory=dict)
    together: tuple[frozenset[str], ...] = ()
    apart: tuple[frozenset[str], ...] = ()

    def positive_peers(self, sid: str) -> frozenset[str]:
        """Return the resources that must run on the same node as *sid*."""
        return frozenset().union(*(group for group in self.together if sid in group)) - {sid}

    def negative_peers(self, sid: str) -> frozenset[str]:
        """Return the resources that must not share a node with *sid*, directly or through a positive affinity."""
        peers: set[str] = set()
        for group in self.apart:
            if sid in group:
                peers.update(group, *(self.positive_peers(other) for other in group - {sid}))
            elif positive_peers := self.positive_peers(sid) & group:
                peers.update(group - positive_peers)
        return frozenset(peers) - {sid}


def priorities(text: str) -> dict[str, int]:
    """Parse a list such as `pve01:2,pve02` into priorities by node. The default priority is 0."""
    pairs = (entry.partition(":") for entry in text.replace(";", ",").split(",") if entry.strip())
    return {name.strip(): int(number or 0) for name, _, number in pairs}


def from_rules(rules: Mapping[str, Section]) -> Affinities:
    """Build the constraints from the enabled rules. A resource affinity rule with a single resource is ignored."""
    preferences: dict[str, Preference] = {}
    sets: dict[str, list[frozenset[str]]] = {"positive": [], "negative": []}
    for rule in rules.values():
        sids = [sid for sid in rule.options.get("resources", "").split(",") if sid]
        if "disable" in rule.options:
            continue
        if rule.type == "node-affinity":
            strict, away = rule.options.get("strict", "0") == "1", rule.options.get("affinity") == "negative"
            preference = Preference(priorities(rule.options.get("nodes", "")), strict, away)
            for sid in sids:
                preferences.setdefault(sid, preference)
        elif len(sids) > 1:
            sets.setdefault(rule.options.get("affinity", ""), []).append(frozenset(sids))
    together = _merge_overlapping(sets["positive"])
    for group in together:
        shared = [preferences[sid] for sid in sorted(group) if sid in preferences]
        preferences |= dict.fromkeys(group, shared[0]) if shared else {}
    return Affinities(preferences, together, tuple(sets["negative"]))


def _merge_overlapping(sets: Iterable[frozenset[str]]) -> tuple[frozenset[str], ...]:
    """Merge the sets that share a resource."""
    merged: list[frozenset[str]] = []
    for group in sets:
        overlapping = [other for other in merged if other & group]
        merged = [other for other in merged if not other & group] + [group.union(*overlapping)]
    return tuple(merged)


def from_groups(groups: Mapping[str, Section], resources: Mapping[str, Mapping[str, str]]) -> Affinities:
    """Build the constraints from Proxmox VE 8 HA groups."""
    preferences = {}
    for sid, options in resources.items():
        group = groups.get(options.get("group", ""))
        if group is not None:
            strict = group.options.get("restricted", "0") == "1"
            preferences[sid] = Preference(priorities(group.options.get("nodes", "")), strict)
    return Affinities(preferences)


@dataclass(frozen=True, slots=True)
class PlacementRequest:
    """A request to select a node for one resource.

    Attributes:
        sid, current: the resource and its current node.
        online: the nodes that can receive guests.
        placed: the online nodes that each other resource occupies. A migrating resource occupies its source and then
            its target.
        excluded: the nodes on which the resource failed to start.
        failback: whether the resource moves back to a node with a higher priority.
        home: the node to which the resource returns after that node's maintenance.
    """

    sid: str
    current: str
    online: frozenset[str]
    placed: Mapping[str, Sequence[str]]
    excluded: frozenset[str] = frozenset()
    failback: bool = True
    home: str | None = None


def best_node(request: PlacementRequest, affinities: Affinities) -> str | None:
    """Return the node on which the resource should run, or None if no node is eligible.

    The nodes are sorted by merit, and the first one wins. A node that hosts a rival is out, but it still hides the
    nodes with a lower priority.
    """
    preference = affinities.preferences.get(request.sid, Preference({}, strict=False))
    ranks = {node: rank for node in request.online - request.excluded if (rank := preference.rank(node)) is not None}
    with_rivals = {node for sid in affinities.negative_peers(request.sid) for node in request.placed.get(sid, ())}
    peers = Counter(
        request.placed[sid][-1] for sid in affinities.positive_peers(request.sid) if request.placed.get(sid)
    )
    load = Counter(node for places in request.placed.values() for node in places)

    def merit(node: str) -> tuple[int, ...] | None:
        """Return a key that is lower for a better node, or None if the node is out."""
        if node == request.current and not request.failback and (peers[node] or node not in with_rivals):
            return (0,)
        if node in with_rivals or ranks[node] < max(ranks.values()):
            return None
        if peers[node]:
            return 1, -peers[node]
        return 2, node != request.home, node != request.current, load[node]

    ranking = sorted((key, node) for node in ranks if (key := merit(node)) is not None)
    return ranking[0][1] if ranking else None
