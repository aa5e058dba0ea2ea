"""Who is asked what it reaches, and what is known of pairs of nodes beyond what they find out themselves."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from pvefleet.cluster.addresses import own_address, own_addresses
from pvefleet.cluster.links import link_rows
from pvefleet.cluster.membership import membership
from pvefleet.cluster.preflight import Candidate, LinkEnd, Pair, Pairs, Participant
from pvefleet.cluster.ssh_trust import may_log_in
from pvefleet.cluster.standing_checks import cluster_conf, members
from pvefleet.cluster.status import LinkState
from pvefleet.corosync.link_edit import link_port
from pvefleet.facts.cluster_facts import ClusterFacts, NodeFacts


def participants(facts: ClusterFacts, candidates: Sequence[Candidate]) -> tuple[Participant, ...]:
    """Return every node that was read and is in the cluster, or to be in it, with those link addresses that it has."""
    record = cluster_conf(facts)
    links = {node.name: node.addresses for node in record.conf.nodes if node.name} if record else {}
    inside = {node.name for node in members(facts).nodes}
    apart = _away(facts)
    chosen = {candidate.name: candidate.links for candidate in candidates}
    found = []
    for node in facts.responding_nodes:
        mine = links.get(node.pve_name, ()) if node.name in inside else chosen.get(node.name, ())
        own = own_addresses(node)
        ends = tuple(
            LinkEnd(link, str(address), own[address], link_port(record.conf if record else None, link))
            for link, text in mine
            if (address := own_address(node, text)) is not None
        )
        if ends:
            host = str(own_address(node, node.pve_name) or ends[0].address)
            member = node.name in inside and node.name not in apart
            found.append(Participant(node.name, node.pve_name, host, ends, member))
    return tuple(found)


def completed(facts: ClusterFacts, pairs: Pairs) -> Pairs:
    """Return *pairs* with what the facts say of them: trust by the key files, members' links by corosync itself."""
    up = {
        (row.source, row.target, row.link): row.state is LinkState.CONNECTED
        for row in link_rows(facts, membership(members(facts)))
        if row.state is not LinkState.UNKNOWN
    }
    nodes = {node.name: node for node in facts.responding_nodes}
    apart = _away(facts)

    def complete(pair: Pair) -> Pair:
        paths = pair.paths
        if not {pair.source, pair.target} & apart:
            paths = tuple(
                # What a link carries shows at its far end.
                replace(path, heard=up.get((pair.target, pair.source, path.link))) if path.heard is None else path
                for path in paths
            )
        return replace(pair, trusted=_trusted(nodes[pair.source], nodes[pair.target], pair), paths=paths)

    return replace(pairs, all=tuple(complete(pair) for pair in pairs.all))


def _away(facts: ClusterFacts) -> frozenset[str]:
    """Return who is listed and no member now: that its corosync has no links says nothing of the network."""
    inside = membership(members(facts))
    there = inside.main.members if inside.main else frozenset()
    return frozenset(peer.name for peer in inside.peers if peer.nodeid not in there)


def _trusted(source: NodeFacts, target: NodeFacts, pair: Pair) -> bool | None:
    mine = source.preflight.keys.value if source.preflight else None
    theirs = target.preflight.keys.value if target.preflight else None
    if mine is None or theirs is None:
        return None
    host = own_address(target, target.pve_name)
    return may_log_in(mine, theirs, (target.pve_name, str(host), *(path.address for path in pair.paths)))
