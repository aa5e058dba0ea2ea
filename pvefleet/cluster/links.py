"""Links: how each node sees its own, which are down, and how often they were lost within the last hour."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence

from pvefleet.cluster.membership import Membership, Peer
from pvefleet.cluster.status import LinkRow, LinkState
from pvefleet.core.finding import Finding
from pvefleet.facts.cluster_facts import ClusterFacts, NodeFacts
from pvefleet.facts.health import LinkDrop, LinkTrouble
from pvefleet.findings.links import LINK_DOWN

_Down = dict[frozenset[str], list[LinkRow]]
"""Pair of nodes to the directions in which their link is seen down."""

_DOUBT = 5.0
"""Seconds from corosync's start to its first answer: whoever restarts it is missed then. Clocks are not quite one."""


def link_rows(facts: ClusterFacts, membership: Membership) -> tuple[LinkRow, ...]:
    """Return every configured link from every node to every other, by the view of the node at its start."""
    by_name = {node.name: node for node in facts.nodes}
    rows = []
    for source in membership.peers:
        node = by_name.get(source.name)
        for target in membership.peers:
            if target.nodeid != source.nodeid:
                rows += [_row(node, source, target, number) for number, _ in source.addresses]
    return tuple(sorted(rows, key=lambda row: row.link))


def _row(node: NodeFacts | None, source: Peer, target: Peer, number: int) -> LinkRow:
    return LinkRow(
        link=number,
        source=source.name,
        target=target.name,
        state=link_state(node, target.nodeid, number),
        source_address=dict(source.addresses)[number],
        target_address=dict(target.addresses).get(number, ""),
        mtu=_mtu(node, target.nodeid, number),
    )


def link_state(node: NodeFacts | None, nodeid: int, number: int) -> LinkState:
    """Return how *node* itself sees its link *number* to the member *nodeid*."""
    status = node.links.value if node else None
    if status is None:
        return LinkState.UNKNOWN
    peers = (peer for link in status.links if link.number == number for peer in link.peers)
    state = next((peer.state for peer in peers if peer.nodeid == nodeid), None)
    if state is None:
        return LinkState.UNKNOWN
    return LinkState.CONNECTED if state == "connected" else LinkState.DOWN


def _mtu(node: NodeFacts | None, nodeid: int, number: int) -> int | None:
    reach = node.reach.value if node and node.reach else None
    links = (link for peer in (reach.peers if reach else ()) if peer.nodeid == nodeid for link in peer.links)
    return next((link.mtu for link in links if link.number == number and link.connected), None)


def link_findings(membership: Membership, rows: tuple[LinkRow, ...]) -> Iterator[Finding]:
    """Yield one finding for each link that is down between nodes that count each other as members.

    A link that one node has lost towards everybody is that node's finding; other losses are named pair by pair. Links
    towards a node that is no member are not findings of their own: the node is.
    """
    members = {name: part.members for part in membership.partitions for name in part.viewers}
    down: dict[int, _Down] = defaultdict(lambda: defaultdict(list))
    pairs: dict[int, set[frozenset[str]]] = defaultdict(set)
    for row in rows:
        target = membership.by_name(row.target)
        if target is None or target.nodeid not in members.get(row.source, frozenset()):
            continue
        pair = frozenset({row.source, row.target})
        pairs[row.link].add(pair)
        if row.state is LinkState.DOWN:
            down[row.link][pair].append(row)
    for number in sorted(down):
        yield from _one_link(number, dict(down[number]), pairs[number])


def _one_link(number: int, down: _Down, pairs: set[frozenset[str]]) -> Iterator[Finding]:
    left = dict(down)
    names = sorted({name for pair in pairs for name in pair})
    if len(names) > 1 and set(left) == pairs and len(pairs) > 1:
        evidence = [f"reported down by {', '.join(sorted({way.source for ways in left.values() for way in ways}))}"]
        message = f"corosync link {number} is down between all nodes"
        yield _down(f"link{number}", message, evidence, left)
        return
    for name in names:
        mine = {pair for pair in pairs if name in pair}
        if len(mine) > 1 and mine <= set(left):
            lost = {pair: left.pop(pair) for pair in mine}
            message = f"corosync link {number} is down between {name} and all other nodes"
            yield _down(f"{name}/link{number}", message, _summary(name, number, lost), lost)
    for pair in sorted(left, key=sorted):
        one, other = sorted(pair)
        message = f"corosync link {number} between {one} and {other} is down"
        evidence = [f"{way.source} reports the link to {way.target} as down" for way in left[pair]]
        yield _down(f"{one}-{other}/link{number}", message, evidence, {pair: left[pair]})


def _down(subject: str, message: str, evidence: Sequence[str], down: _Down) -> Finding:
    """Return that a link is down, with a ping along one of its ways: does the network carry anything?"""
    way = min((way for ways in down.values() for way in ways), key=lambda way: (way.source, way.target))
    return LINK_DOWN.finding(
        subject, message, evidence, node=way.source, own=way.source_address, address=way.target_address
    )


def _summary(name: str, number: int, lost: _Down) -> list[str]:
    """Say in two lines who sees link *number* of *name* down: the node itself, and its peers."""
    ways = [way for directions in lost.values() for way in directions]
    own = sorted(way.target for way in ways if way.source == name)
    others = sorted(way.source for way in ways if way.target == name)
    lines = [f"{name} reports link {number} to {', '.join(own)} as down"] if own else []
    return lines + ([f"reported down by {', '.join(others)}"] if others else [])


def flaps(
    facts: ClusterFacts, node: NodeFacts, trouble: LinkTrouble, membership: Membership
) -> Counter[tuple[int, int]]:
    """Return how often *node* lost each link within the last hour: by the peer's id and the link's number.

    One that came back once corosync on its other end had been started again went with that node, and one that is still
    down is a finding of its own.
    """
    by_name = {one.name: one for one in facts.responding_nodes}
    lost: Counter[tuple[int, int]] = Counter()
    for drop in trouble.drops:
        still = drop.back is None and link_state(node, drop.peer, drop.link) is LinkState.DOWN
        if not still and not _went_with(drop, _offset(node), _starts(by_name.get(membership.name_of(drop.peer)))):
            lost[drop.peer, drop.link] += 1
    return lost


def _went_with(drop: LinkDrop, offset: float, starts: Sequence[float]) -> bool:
    if drop.at is None:
        return False
    since, until = drop.at - offset - _DOUBT, float("inf") if drop.back is None else drop.back - offset + _DOUBT
    return any(since <= start <= until for start in starts)


def _starts(node: NodeFacts | None) -> tuple[float, ...]:
    """Return when corosync was started on a node, by our clock."""
    trouble = node.health.trouble.value if node and node.health else None
    return tuple(start - _offset(node) for start in trouble.starts) if node and trouble else ()


def _offset(node: NodeFacts) -> float:
    return node.machine.value.clock_offset if node.machine.value else 0.0
