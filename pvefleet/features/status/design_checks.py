"""Best-practice checks of the cluster's design: votes, QDevice, links, size and timers.

A link is traced through VLANs and bridges to its port or bond. A shared switch cannot be known and is not reported.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import replace

from pvefleet.core.finding import Finding
from pvefleet.core.findings.architecture import (
    EVEN_VOTES,
    NO_DEDICATED_COROSYNC_NETWORK,
    QDEVICE_VOTES_MISMATCH,
    SINGLE_LINK,
    TIMEOUTS_NEAR_HA_LIMIT,
    TWO_NODES_WITHOUT_QDEVICE,
    UNUSUALLY_MANY_NODES,
)
from pvefleet.core.formatting import count
from pvefleet.model.cluster import Cluster
from pvefleet.model.membership import Membership
from pvefleet.model.network.addresses import find_own_address, parse_address
from pvefleet.model.node import ClusterNode

_MANY_NODES = 32
_RECOVERY_LIMIT_MS = 30_000
"""The limit for token plus consensus. An armed node resets 60 s after losing quorum, and HA needs time as well."""


def topology_findings(cluster: Cluster) -> Iterator[Finding]:
    """Yield the :func:`architecture_findings`, and what the interfaces of the links show if PREFLIGHT was read."""
    yield from _with_link_interfaces(cluster, architecture_findings(cluster, cluster.membership))
    yield from shared_bridge_findings(cluster)


def architecture_findings(cluster: Cluster, membership: Membership) -> Iterator[Finding]:
    """Yield the weaknesses in the cluster's design that leave too little margin for the next fault."""
    record = cluster.corosync_conf
    if record is None or not membership.peers:
        return
    subject = cluster.name or record.conf.cluster_name or "cluster"
    nodes = len(membership.peers)
    qdevice = record.conf.qdevice
    votes = sum(peer.votes for peer in membership.peers)
    if qdevice is None and nodes == 2:
        yield TWO_NODES_WITHOUT_QDEVICE.finding(subject, "the cluster has two nodes and no QDevice")
    elif qdevice is None and votes % 2 == 0:
        yield EVEN_VOTES.finding(subject, f"the cluster has an even number of votes ({votes}) and no QDevice")
    if qdevice is not None and qdevice.votes is not None:
        valid_votes = nodes - 1 if qdevice.algorithm == "lms" else 1
        if qdevice.votes != valid_votes or (qdevice.algorithm != "lms" and nodes % 2):
            yield QDEVICE_VOTES_MISMATCH.finding(
                subject,
                f"the QDevice has {count(qdevice.votes, 'vote')} with algorithm {qdevice.algorithm or 'unknown'}, "
                f"which is not a valid setup for {nodes} nodes",
            )
    addresses = {peer.name: len(peer.addresses) for peer in membership.peers}
    yield from single_link_findings(subject, addresses, free=_next_link_number(membership))
    if nodes > _MANY_NODES:
        yield UNUSUALLY_MANY_NODES.finding(subject, f"the cluster has {nodes} nodes, which is unusually many")
    yield from _timers(cluster, subject)


def single_link_findings(subject: str, addresses: Mapping[str, int], *, free: int = 1) -> Iterator[Finding]:
    """Yield a finding if any node has fewer than two corosync addresses, unless there is only one node.

    *addresses* has the number of addresses of each node. *free* is the link number to suggest.
    """
    single = [name for name, links in addresses.items() if links < 2]
    if len(addresses) > 1 and single:
        evidence = [f"nodes with only one corosync address: {', '.join(single)}"]
        yield SINGLE_LINK.finding(subject, "corosync has only one link", evidence, link=free)


def _timers(cluster: Cluster, subject: str) -> Iterator[Finding]:
    for name, cmap in cluster.answers(lambda node: node.cmap).items():
        token, consensus = cmap.int("runtime.config.totem.token"), cmap.int("runtime.config.totem.consensus")
        if token is not None and consensus is not None and token + consensus > _RECOVERY_LIMIT_MS:
            message = (
                f"the corosync token timeout ({token} ms) and consensus timeout ({consensus} ms) add up to "
                f"{(token + consensus) / 1000:.0f} s, which may be too long for HA"
            )
            yield TIMEOUTS_NEAR_HA_LIMIT.finding(subject, message, [f"values in effect on {name}"])
            return


def _with_link_interfaces(cluster: Cluster, findings: Iterable[Finding]) -> Iterator[Finding]:
    """Yield *findings* with the interfaces added to SINGLE_LINK. Also report it if all links share an interface."""
    members = cluster.membership
    interfaces = {node.name: _link_interfaces(node, members) for node in cluster.responding_nodes}
    only_interface = {
        name: links[0] if len(set(links)) == 1 else ports.pop()
        for name, links in interfaces.items()
        if all(links) and len(ports := {_port(cluster.node(name), link) for link in links}) == 1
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


def shared_bridge_findings(cluster: Cluster) -> Iterator[Finding]:
    """Yield a finding if corosync has several links and shares each of them with guests."""
    members = cluster.membership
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


def _port(node: ClusterNode, name: str) -> str:
    """Return the lowest interface that carries all traffic of the interface *name*."""
    interfaces = node.link_interfaces.or_else(())
    own = next((interface for interface in interfaces if interface.name == name), None)
    uplinks = [port.name for port in interfaces if port.master == name and port.kind in (None, "bond", "vlan")]
    if own and own.parent and own.kind != "veth":
        return _port(node, own.parent)
    return _port(node, uplinks[0]) if len(uplinks) == 1 else name


def _guests_per_bridge(cluster: Cluster) -> Counter[tuple[str, str]]:
    """Return the number of guests that are attached to each bridge of each node."""
    return Counter((guest.node, bridge) for guest in cluster.guests for bridge in guest.bridges)


def _shared_with(guests: int) -> str:
    return f", shared with {count(guests, 'guest')}" if guests else ""
