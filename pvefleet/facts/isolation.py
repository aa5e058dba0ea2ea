"""The network and firewall of a node that sees no other cluster member, or of all nodes if they are split.

A follow-up poll reads them only then, so the section costs a healthy cluster nothing.
"""

from __future__ import annotations

from dataclasses import dataclass

from pvefleet.facts.cluster_facts import ClusterFacts, NodeFacts
from pvefleet.facts.demand import if_polled
from pvefleet.facts.host import firewall, network
from pvefleet.facts.host.firewall import FIREWALL, Firewall
from pvefleet.facts.host.network import NETWORK, NetworkFacts
from pvefleet.facts.observation import Seen
from pvefleet.facts.quorum.split_probe import SplitProbe, parse_probe, probe_sources
from pvefleet.facts.section import ParsedSection, PollAnswers
from pvefleet.facts.sources import Source

_NETWORK_SOURCES = (*network.SOURCES, *firewall.SOURCES)


@dataclass(frozen=True, slots=True)
class IsolationFacts:
    """The answers of the follow-up poll. The network and firewall are None if their own sections were requested."""

    network: NetworkFacts | None
    firewall: Seen[Firewall | None] | None
    probe: SplitProbe | None


def follow_up_request(facts: ClusterFacts, *, has_network: bool) -> tuple[list[str], tuple[Source, ...]]:
    """Return the nodes to poll again, and the sources to read on them. There are no nodes in a healthy cluster."""
    sources = () if has_network else _NETWORK_SOURCES
    clustered = [
        node for node in facts.responding_nodes if node.conf_running_file.or_none or node.conf_cluster_file.or_none
    ]
    views = [(node, quorum) for node in clustered if (quorum := node.quorum.or_none)]
    if views:
        main, view = min(views, key=lambda pair: (not pair[1].quorate, -len(pair[1].members), pair[1].nodeid))
        file = main.conf_running_file.or_none or main.conf_cluster_file.or_none
        entries = {entry.name: entry for entry in (file.conf.nodes if file else ())}
        present = {member.nodeid for member in view.members}
        listed = [node for node in clustered if node.pve_name in entries]
        if main in listed and any(entries[node.pve_name].nodeid not in present for node in listed):
            targets = [address for _, address in entries[main.pve_name].addresses]
            addresses = [address for entry in entries.values() for _, address in entry.addresses]
            return [node.name for node in listed], (*sources, *probe_sources(targets, addresses))
    return [node.name for node in facts.responding_nodes if sources and is_alone(node)], sources


def is_alone(node: NodeFacts) -> bool:
    """Check that the node's corosync.conf lists other nodes, and that corosync reports none of them as a member."""
    file, quorum = node.conf_running_file.or_none or node.conf_cluster_file.or_none, node.quorum.or_none
    if quorum and any(member.nodeid not in (0, quorum.nodeid) for member in quorum.members):
        return False
    return file is not None and len(file.conf.nodes) > 1


@if_polled()
def network_of(node: NodeFacts) -> NetworkFacts | None:
    """Return the node's network from either section; None if it was not read."""
    follow_up = node.get(ISOLATION)
    return follow_up.network if follow_up and follow_up.network else node.get(NETWORK)


def firewall_of(node: NodeFacts) -> Firewall | None:
    """Return the node's firewall from either section; None if it is disabled or was not read."""
    follow_up = node.get(ISOLATION)
    seen = follow_up.firewall if follow_up and follow_up.firewall else node.get(FIREWALL)
    return seen.or_none if seen else None


def probe_of(node: NodeFacts) -> SplitProbe | None:
    """Return what the node reported about a split; None if it was not asked."""
    follow_up = node.get(ISOLATION)
    return follow_up.probe if follow_up else None


def parse_isolation(answers: PollAnswers) -> IsolationFacts | None:
    """Return the answers of the follow-up poll, or None if the node needed none."""
    probe = parse_probe(answers)
    if NETWORK in answers.sections or any(source.name not in answers.by_name for source in _NETWORK_SOURCES):
        return IsolationFacts(None, None, probe) if probe else None
    return IsolationFacts(network.parse_network(answers), firewall.parse_firewall(answers), probe)


ISOLATION = ParsedSection("isolation", (), parse_isolation, notes_only=True)
"""After a follow-up poll, the evidence for why a node is cut off or the cluster is split."""
