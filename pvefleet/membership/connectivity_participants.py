"""Select the nodes for the connectivity test, and supplement its results with the cluster facts."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from pvefleet.cluster.addresses import find_own_address, own_addresses
from pvefleet.cluster.links import link_rows
from pvefleet.cluster.membership import membership
from pvefleet.cluster.node_standing import cluster_conf, restrict_to_nodelist
from pvefleet.cluster.preflight_report import Candidate, LinkEnd, Pair, Pairs, Participant
from pvefleet.cluster.ssh_trust import may_log_in
from pvefleet.cluster.status_report import LinkState
from pvefleet.corosync.link_edit import link_port
from pvefleet.facts.cluster_facts import ClusterFacts, NodeFacts


def select_participants(facts: ClusterFacts, candidates: Sequence[Candidate]) -> tuple[Participant, ...]:
    """Return each responding member or candidate, with those of its link addresses that are configured on it."""
    record = cluster_conf(facts)
    links = {node.name: node.addresses for node in record.conf.nodes if node.name} if record else {}
    cluster_nodes = {node.name for node in restrict_to_nodelist(facts).nodes}
    offline = _offline_nodes(facts)
    chosen = {candidate.name: candidate.links for candidate in candidates}
    found = []
    for node in facts.responding_nodes:
        node_links = links.get(node.pve_name, ()) if node.name in cluster_nodes else chosen.get(node.name, ())
        mtu_by_address = own_addresses(node)
        ends = tuple(
            LinkEnd(link, str(address), mtu_by_address[address], link_port(record.conf if record else None, link))
            for link, text in node_links
            if (address := find_own_address(node, text)) is not None
        )
        if ends:
            host = str(find_own_address(node, node.pve_name) or ends[0].address)
            member = node.name in cluster_nodes and node.name not in offline
            found.append(Participant(node.name, node.pve_name, host, ends, member))
    return tuple(found)


def supplement_from_facts(facts: ClusterFacts, pairs: Pairs) -> Pairs:
    """Return *pairs* with SSH trust added from the key files, and the state of links between members from corosync."""
    up = {
        (row.source, row.target, row.link): row.state is LinkState.CONNECTED
        for row in link_rows(facts, membership(restrict_to_nodelist(facts)))
        if row.state is not LinkState.UNKNOWN
    }
    nodes = {node.name: node for node in facts.responding_nodes}
    offline = _offline_nodes(facts)

    def complete(pair: Pair) -> Pair:
        paths = pair.paths
        if not {pair.source, pair.target} & offline:
            paths = tuple(
                # Whether a link delivers packets is reported by the receiving node.
                replace(path, heard=up.get((pair.target, pair.source, path.link))) if path.heard is None else path
                for path in paths
            )
        return replace(pair, trusted=_ssh_trusted(nodes[pair.source], nodes[pair.target], pair), paths=paths)

    return replace(pairs, all=tuple(complete(pair) for pair in pairs.all))


def _offline_nodes(facts: ClusterFacts) -> frozenset[str]:
    """Return the listed nodes that are offline. Their corosync link state says nothing about the network."""
    cluster_membership = membership(restrict_to_nodelist(facts))
    online_ids = cluster_membership.main.members if cluster_membership.main else frozenset()
    return frozenset(peer.name for peer in cluster_membership.peers if peer.nodeid not in online_ids)


def _ssh_trusted(source: NodeFacts, target: NodeFacts, pair: Pair) -> bool | None:
    source_keys = source.preflight.keys.value if source.preflight else None
    target_keys = target.preflight.keys.value if target.preflight else None
    if source_keys is None or target_keys is None:
        return None
    host = find_own_address(target, target.pve_name)
    return may_log_in(source_keys, target_keys, (target.pve_name, str(host), *(path.address for path in pair.paths)))
