"""The network interfaces of corosync's links: links on one interface count as one, and guests may share it.

Only the interface that has the link's address is considered. What lies behind it, such as a VLAN on the same NIC or a
shared switch, cannot be known and is not reported.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import replace

from pvefleet.core.finding import Finding
from pvefleet.core.findings.architecture import NO_DEDICATED_COROSYNC_NETWORK, SINGLE_LINK
from pvefleet.core.formatting import count
from pvefleet.model.cluster import Cluster
from pvefleet.model.membership import Membership
from pvefleet.model.network.addresses import find_own_address, parse_address
from pvefleet.model.node import ClusterNode


def with_link_interfaces(cluster: Cluster, members: Membership, findings: Sequence[Finding]) -> Iterator[Finding]:
    """Yield *findings*, adding the interfaces to SINGLE_LINK. Also report SINGLE_LINK if all links share an interface.

    If *cluster* lacks PREFLIGHT, the findings are unchanged.
    """
    interfaces = {node.name: _link_interfaces(node, members) for node in cluster.responding_nodes}
    only_interface = {
        name: links[0] for name, links in interfaces.items() if links and links[0] and len(set(links)) == 1
    }
    used = _guests_per_bridge(cluster) if only_interface else Counter()
    evidence = [
        f"{name}: on interface {interface}{_shared_with(used[name, interface])}"
        for name, interface in only_interface.items()
    ]
    reported = False
    for finding in findings:
        reported = reported or finding.code == SINGLE_LINK
        yield replace(finding, evidence=(*finding.evidence, *evidence)) if finding.code == SINGLE_LINK else finding
    if not reported and any(len(interfaces[name]) > 1 for name in only_interface):
        message = f"all corosync links use the same network interface on {', '.join(only_interface)}"
        yield SINGLE_LINK.finding(cluster.subject, message, evidence, link=_next_link_number(members))


def shared_bridge_findings(cluster: Cluster, members: Membership) -> Iterator[Finding]:
    """Yield a finding if corosync has several links and shares each of them with guests."""
    interfaces = {node.name: _link_interfaces(node, members) for node in cluster.responding_nodes}
    used = _guests_per_bridge(cluster)
    crowded = {
        name: links
        for name, links in interfaces.items()
        if len(set(links)) > 1 and all(interface and used[name, interface] for interface in links)
    }
    if crowded:
        message = f"all corosync links use bridges that also carry guest traffic on {', '.join(crowded)}"
        evidence = [
            f"{name}: {interface}{_shared_with(used[name, interface])}"
            for name, links in crowded.items()
            for interface in links
        ]
        yield NO_DEDICATED_COROSYNC_NETWORK.finding(cluster.subject, message, evidence, link=_next_link_number(members))


def _next_link_number(members: Membership) -> int:
    """Return the lowest unused link number."""
    links = {link for peer in members.peers for link, _ in peer.addresses}
    return next(link for link in range(len(links) + 1) if link not in links)


def _link_interfaces(node: ClusterNode, members: Membership) -> list[str]:
    """Return the interface of each of the node's links; empty for a link whose interface is unknown."""
    interfaces = node.link_interfaces.or_else(())
    by_address = {
        parse_address(address.address): interface.name for interface in interfaces for address in interface.addresses
    }
    peer = members.by_name(node.name)
    return [by_address.get(find_own_address(node, address), "") for _, address in peer.addresses] if peer else []


def _guests_per_bridge(cluster: Cluster) -> Counter[tuple[str, str]]:
    """Return the number of guests that are attached to each bridge of each node."""
    return Counter((guest.node, bridge) for guest in cluster.guests for bridge in guest.bridges)


def _shared_with(guests: int) -> str:
    return f", shared with {count(guests, 'guest')}" if guests else ""
