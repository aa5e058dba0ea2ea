"""Corosync links: their state as each node reports it, links that are down, and flaps within the last hour."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import replace
from math import inf

from pvefleet.core.advice import manual_step, native_step
from pvefleet.core.finding import Finding
from pvefleet.core.findings.links import LINK_DOWN
from pvefleet.core.report import LinkRow, LinkState
from pvefleet.facts.cluster_facts import ClusterFacts, NodeFacts
from pvefleet.facts.host.health import HEALTH, LinkDrop, LinkTrouble
from pvefleet.facts.host.network import NETWORK
from pvefleet.model.advice.advice_facts import with_advice_facts
from pvefleet.model.membership import Membership, Peer
from pvefleet.model.network.addresses import parse_address

_DownLinks = dict[frozenset[str], list[LinkRow]]
"""Maps a pair of nodes to the directions in which their link is reported as down."""

_RESTART_TOLERANCE_SECONDS = 5.0
"""Tolerance in seconds for clock skew and for the time from the start of corosync until it first answers its peers."""


def link_rows(facts: ClusterFacts, membership: Membership) -> tuple[LinkRow, ...]:
    """Return every configured link from every node to every other node, as its source node reports it."""
    rows = []
    for source in membership.peers:
        node = facts.node(source.name)
        for target in membership.peers:
            if target.nodeid != source.nodeid:
                rows += [_link_row(node, source, target, number) for number, _ in source.addresses]
    return tuple(sorted(rows, key=lambda row: row.link))


def _link_row(node: NodeFacts, source: Peer, target: Peer, number: int) -> LinkRow:
    return LinkRow(
        link=number,
        source=source.name,
        target=target.name,
        state=link_state(node, target.nodeid, number),
        source_address=dict(source.addresses)[number],
        target_address=dict(target.addresses).get(number, ""),
        mtu=_mtu(node, target.nodeid, number),
    )


def link_state(node: NodeFacts, nodeid: int, number: int) -> LinkState:
    """Return the state that *node* reports for its link *number* to the member *nodeid*."""
    status = node.links.or_none
    if status is None:
        return LinkState.UNKNOWN
    peers = (peer for link in status.links if link.number == number for peer in link.peers)
    state = next((peer.state for peer in peers if peer.nodeid == nodeid), None)
    if state is None:
        return LinkState.UNKNOWN
    return LinkState.CONNECTED if state == "connected" else LinkState.DOWN


def _mtu(node: NodeFacts, nodeid: int, number: int) -> int | None:
    reach = node.reach.or_none if node.reach else None
    links = (link for peer in (reach.peers if reach else ()) if peer.nodeid == nodeid for link in peer.links)
    return next((link.mtu for link in links if link.number == number and link.connected), None)


def explained_link_findings(facts: ClusterFacts, membership: Membership) -> Iterator[Finding]:
    """Yield the :func:`link_findings`. If a node lacks the address of a link, that is the cause, and not the cable."""
    rows = link_rows(facts, membership)
    for finding in link_findings(membership, rows):
        ends, _, link = finding.subject.rpartition("link")
        down = (row for row in rows if row.state is LinkState.DOWN and str(row.link) == link)
        own = (row for row in down if not ends or f"-{row.source}-" in f"-{ends.removesuffix('/')}-")
        if row := next((row for row in own if _lacks_address(facts, row.source, row.source_address)), None):
            cause = f"cause: no interface of {row.source} has the address {row.source_address} from corosync.conf"
            add = manual_step(f"Correct that address in /etc/network/interfaces on {row.source}")
            apply = native_step(f"Then apply the file on {row.source}", "ifreload -a", node=row.source)
            yield replace(finding, evidence=(cause, *finding.evidence)).with_advice((add, apply))
        else:
            yield finding


def _lacks_address(facts: ClusterFacts, name: str, address: str) -> bool:
    network = with_advice_facts(facts).node(name).get(NETWORK)
    interfaces = network.interfaces.or_else(()) if network else ()
    present = {parse_address(entry.address) for interface in interfaces for entry in interface.addresses}
    return bool(present) and parse_address(address) not in {None, *present}


def link_findings(membership: Membership, rows: tuple[LinkRow, ...]) -> Iterator[Finding]:
    """Yield a finding for each link that is down between nodes that see each other as members.

    If a node has lost a link to all other nodes, there is one finding for that node. Other failures are reported per
    pair of nodes. Links to an offline node are not reported, because that node has its own finding.
    """
    members = {name: part.members for part in membership.partitions for name in part.viewers}
    down: dict[int, _DownLinks] = defaultdict(lambda: defaultdict(list))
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
        yield from _findings_for_link(number, down[number], pairs[number])


def _findings_for_link(number: int, down: _DownLinks, pairs: set[frozenset[str]]) -> Iterator[Finding]:
    remaining = dict(down)
    names = sorted({name for pair in pairs for name in pair})
    if len(pairs) > 1 and set(remaining) == pairs:
        sources = sorted({row.source for rows in remaining.values() for row in rows})
        evidence = [f"reported down by {', '.join(sources)}"]
        message = f"corosync link {number} is down between all nodes"
        yield _link_down_finding(f"link{number}", message, evidence, remaining)
        return
    for name in names:
        node_pairs = {pair for pair in pairs if name in pair}
        if len(node_pairs) > 1 and node_pairs <= set(remaining):
            lost = {pair: remaining.pop(pair) for pair in node_pairs}
            message = f"corosync link {number} is down between {name} and all other nodes"
            yield _link_down_finding(f"{name}/link{number}", message, _down_evidence(name, number, lost), lost)
    for pair in sorted(remaining, key=sorted):
        first, second = sorted(pair)
        message = f"corosync link {number} between {first} and {second} is down"
        evidence = [f"{row.source} reports the link to {row.target} as down" for row in remaining[pair]]
        yield _link_down_finding(f"{first}-{second}/link{number}", message, evidence, {pair: remaining[pair]})


def _link_down_finding(subject: str, message: str, evidence: Sequence[str], down: _DownLinks) -> Finding:
    """Return a link-down finding whose fix pings one of the failed directions to test the network."""
    row = min((row for rows in down.values() for row in rows), key=lambda row: (row.source, row.target))
    return LINK_DOWN.finding(
        subject, message, evidence, node=row.source, own=row.source_address, address=row.target_address
    )


def _down_evidence(name: str, number: int, lost: _DownLinks) -> list[str]:
    """Return up to two lines of evidence that link *number* of *name* is down: from the node and from its peers."""
    rows = [row for directions in lost.values() for row in directions]
    own = sorted(row.target for row in rows if row.source == name)
    others = sorted(row.source for row in rows if row.target == name)
    lines = [f"{name} reports link {number} to {', '.join(own)} as down"] if own else []
    return lines + ([f"reported down by {', '.join(others)}"] if others else [])


def count_link_flaps(
    facts: ClusterFacts, node: NodeFacts, trouble: LinkTrouble, membership: Membership
) -> Counter[tuple[int, int]]:
    """Count how often *node* lost each link within the last hour, by peer node ID and link number.

    A loss is not counted if it ended with a start of corosync on the peer or with a link test, or if it still lasts,
    because it has its own finding. Nodes that have been removed are left out.
    """
    lost: Counter[tuple[int, int]] = Counter()
    for drop in trouble.drops:
        if membership.by_id(drop.peer) is None:
            continue
        still_down = drop.recovered_at is None and link_state(node, drop.peer, drop.link) is LinkState.DOWN
        if not still_down and not _is_explained(drop, node, facts.node(membership.name_of(drop.peer))):
            lost[drop.peer, drop.link] += 1
    return lost


def _is_explained(drop: LinkDrop, node: NodeFacts, peer: NodeFacts) -> bool:
    """Check for a start of corosync on *peer*, or a link test, while the link was down, by the local clock."""
    trouble = peer[HEALTH].trouble.or_none
    if drop.at is None or trouble is None:
        return False
    since = drop.at - _clock_offset(node) - _RESTART_TOLERANCE_SECONDS
    until = inf if drop.recovered_at is None else drop.recovered_at - _clock_offset(node) + _RESTART_TOLERANCE_SECONDS
    times = [time - _clock_offset(peer) for time in (*trouble.starts, *trouble.tests)]
    times += (time - _clock_offset(node) for time in node[HEALTH].trouble.value.tests)
    return any(since <= time <= until for time in times)


def _clock_offset(node: NodeFacts) -> float:
    return node.machine.value.clock_offset if node.machine.or_none else 0.0
