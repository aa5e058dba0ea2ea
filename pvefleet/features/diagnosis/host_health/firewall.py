"""Findings about a firewall that blocks SSH, the web interface or corosync. Each says for whom the block is certain."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass

from pvefleet.core.finding import Finding
from pvefleet.core.findings.kind import Kind
from pvefleet.core.findings.network import (
    CUT_OFF_BY_FIREWALL,
    FIREWALL_BLOCKS_ACCESS,
    FIREWALL_BLOCKS_COROSYNC,
    FIREWALL_CHANGED_RECENTLY,
    FIREWALL_DROPS_INCOMING_COROSYNC,
    FIREWALL_LOCKS_OUT,
    STOP_NFTABLES,
    STOPPED_FIREWALL_WOULD_BLOCK,
)
from pvefleet.core.formatting import listed, span
from pvefleet.core.grouping import grouped
from pvefleet.facts.host.firewall import Firewall
from pvefleet.model.cluster import Cluster
from pvefleet.model.network.address_ranges import Addresses, all_addresses_like
from pvefleet.model.network.corosync_firewall import LinkFilter, link_filters
from pvefleet.model.network.firewall_rules import WEB_PORT, Access, RuleSet, Traffic
from pvefleet.model.network.interfaces import NodeNetwork, node_network, running_guests
from pvefleet.model.network.isolation import isolated_nodes

_RECENT_SECONDS = 86400
_TUNNEL_KINDS = ("tun", "wireguard")
"""A VPN such as Tailscale accepts the traffic of its interface with rules of its own, ahead of the firewall's."""
_SSH, _WEB = "SSH", "the web interface"

_Filters = Mapping[tuple[str, str, int], LinkFilter]
"""The filters of all nodes, by node, peer and link."""


@dataclass(frozen=True, slots=True)
class _Blocked:
    """A service that is blocked, the hosts for which it is blocked, and the rules that do so."""

    kind: Kind
    service: str
    hosts: str
    reasons: tuple[str, ...]


def firewall_findings(cluster: Cluster) -> Iterator[Finding]:
    """Yield the findings about the firewall of each node."""
    nodes = [
        (network, firewall)
        for node in cluster.responding_nodes
        if (firewall := node.firewall_state.or_none) and (network := node_network(node))
    ]
    filters = {
        (network.node.pve_name, link_filter.peer, link_filter.link): link_filter
        for network, firewall in nodes
        for link_filter in link_filters(network, firewall)
    }
    running = {network.node.pve_name for network, firewall in nodes if firewall.running}
    for network, firewall in nodes:
        management, node = _Management(network, firewall), network.node
        blocked = [*management.blocked(_SSH, firewall.ssh_ports), *management.blocked(_WEB, (WEB_PORT,))]
        isolation = isolated_nodes(cluster).get(node.name)
        if not (isolation and isolation.finding.code == CUT_OFF_BY_FIREWALL):
            blocked += _blocked_links(node.pve_name, filters, running)
        yield from _findings(network, firewall, blocked) if blocked else management.recent_change_findings()


class _Management:
    """Who can reach SSH and the web interface of one node."""

    def __init__(self, network: NodeNetwork, firewall: Firewall) -> None:
        self.network, self.firewall, self.rules = network, firewall, RuleSet(firewall)
        self.addresses = [
            (entry.address, (interface.name, *interface.altnames))
            for interface in network.interfaces
            for entry in interface.addresses
            if entry.scope == "global" and network.resolve(entry.address)
        ]
        self.built_in = self.rules.management(self._local_network())
        file = network.node.conf_running_file.or_none or network.node.conf_cluster_file.or_none
        entries = [entry for entry in (file.conf.nodes if file else ()) if entry.name]
        self.peers = {
            name: addresses
            for name in (entry.name or "" for entry in entries)
            if name != network.node.pve_name and (addresses := Addresses.of(*network.resolve(name)))
        }
        links = (Addresses.of(*network.resolve(address)) for entry in entries for _, address in entry.addresses)
        self.own = Addresses.of(*(address for address, _ in self.addresses))
        self.nodes = Addresses.union((self.own, *self.peers.values(), *links))

    def blocked(self, service: str, ports: Sequence[int]) -> Iterator[_Blocked]:
        """Yield the widest group of hosts for which *service* is certainly blocked."""
        accesses = self._on_every_address(ports)
        allowed = Addresses.union(access.allowed for access in accesses) - self.own
        if accesses and not allowed - self.nodes:
            hosts = "all hosts outside the cluster" if allowed else "all hosts"
            kind = FIREWALL_LOCKS_OUT if service == _SSH else FIREWALL_BLOCKS_ACCESS
            yield _Blocked(kind, service, hosts, _reasons(accesses, self.built_in) or _reasons(accesses))
            return
        hosts_and_reasons = dict(self._blocked_peers(ports))
        session = self.firewall.session
        if service == _SSH and session and self.network.holders(session.server):
            client = Addresses.of(*self.network.resolve(session.client)) - self.nodes
            access = self._access_from(client, session.server, session.port)
            if client and not access.allowed & client:
                hosts_and_reasons[f"this workstation ({session.client})"] = _reasons([access], client)
        if hosts_and_reasons:
            reasons = tuple(reason for found in hosts_and_reasons.values() for reason in found)
            yield _Blocked(FIREWALL_BLOCKS_ACCESS, service, listed(list(hosts_and_reasons)), reasons)

    def recent_change_findings(self) -> Iterator[Finding]:
        """On the console, list the allowed hosts after a recent change. The operator's own address is unknown there."""
        firewall, name = self.firewall, self.network.node.name
        age = min(file.age for file in (firewall.cluster, firewall.host) if file)
        if firewall.session or not firewall.running or age > _RECENT_SECONDS:
            return
        evidence = []
        for service, ports in ((_SSH, firewall.ssh_ports), (_WEB, (WEB_PORT,))):
            accesses = self._on_every_address(ports)
            allowed = Addresses.union(access.allowed for access in accesses)
            if all(access.blocks for access in accesses) and allowed:
                evidence.append(f"{service} is allowed only from {listed(allowed.texts())}")
        if evidence:
            message = f"the firewall of {name} was changed recently, and allows management only from some addresses"
            yield FIREWALL_CHANGED_RECENTLY.finding(name, message, [*evidence, *_change_lines(firewall)])

    def _blocked_peers(self, ports: Sequence[int]) -> Iterator[tuple[str, tuple[str, ...]]]:
        """Yield the nodes that cannot connect to the address of this node's hostname."""
        targets = [address for address in self.network.host_addresses if self.network.holders(address)]
        for name, addresses in self.peers.items():
            accesses = [self._access_from(addresses, address, port) for address in targets for port in ports]
            reasons = _reasons(accesses, addresses)
            if reasons and not any(access.allowed & addresses for access in accesses):
                yield name, reasons

    def _on_every_address(self, ports: Sequence[int]) -> list[Access]:
        return [self._access(address, port, names) for address, names in self.addresses for port in ports]

    def _access_from(self, remote: Addresses, address: str, port: int) -> Access:
        return self._access(address, port, self._interface_towards(address, remote), remote)

    def _access(self, address: str, port: int, interface: tuple[str, ...], among: Addresses | None = None) -> Access:
        if any(holder.kind in _TUNNEL_KINDS for holder in self.network.holders(address)):
            return Access(all_addresses_like(address), ())
        built_in = self.built_in if port in (22, WEB_PORT) else Addresses()
        return self.rules.access(Traffic("in", "tcp", port, address, interface, built_in), among)

    def _interface_towards(self, address: str, remote: Addresses) -> tuple[str, ...]:
        """Return the names of the interface with *address*, if *remote* is in its subnet. A route may use another."""
        holders = self.network.holders(address)
        subnets = Addresses.of(*(f"{entry.address}/{entry.prefix}" for found in holders for entry in found.addresses))
        return (holders[0].name, *holders[0].altnames) if len(holders) == 1 and not remote - subnets else ()

    def _local_network(self) -> Addresses:
        """Return every network that the firewall may have detected: the routes that contain the hostname's address."""
        network = self.network
        if not network.holders(*network.host_addresses):
            return all_addresses_like("0.0.0.0") | all_addresses_like("::")
        own = Addresses.of(*network.host_addresses)
        subnets = (f"{entry.address}/{entry.prefix}" for found in network.interfaces for entry in found.addresses)
        return Addresses.union(net for net in map(Addresses.of, (*subnets, *self.firewall.routes)) if net & own)


def _reasons(accesses: Iterable[Access], addresses: Addresses | None = None) -> tuple[str, ...]:
    """Return the rules that block any of *addresses*, or else all blocking rules."""
    blocks = (access.blocks if addresses is None else access.blocks_of(addresses) for access in accesses)
    return tuple(block.reason for found in blocks for block in found)


def _blocked_links(name: str, filters: _Filters, running: set[str]) -> Iterator[_Blocked]:
    by_link: dict[tuple[Kind, int, int], list[LinkFilter]] = {}
    for (node, peer, link), own in filters.items():
        if node != name:
            continue
        other = filters.get((peer, name, link)) if peer in running else None
        rule = own.incoming.rule if own.incoming else None
        if own.is_blocked or (own.outgoing and other and other.outgoing):
            by_link.setdefault((FIREWALL_BLOCKS_COROSYNC, link, own.port), []).append(own)
        # A final rule that drops everything is ordinary, and leaves links working just as the default policy does.
        elif rule and "dport" in dict(rule.options):
            by_link.setdefault((FIREWALL_DROPS_INCOMING_COROSYNC, link, own.port), []).append(own)
    for (kind, link, port), found in by_link.items():
        incoming = "incoming packets of " if kind == FIREWALL_DROPS_INCOMING_COROSYNC else ""
        reasons = tuple(reason for link_filter in found for reason in link_filter.reasons)
        peers = listed([link_filter.peer for link_filter in found])
        yield _Blocked(kind, f"{incoming}corosync link {link} (UDP port {port})", peers, reasons)


def _findings(network: NodeNetwork, firewall: Firewall, blocked: Sequence[_Blocked]) -> Iterator[Finding]:
    """Yield one finding per kind. A lock-out includes the web interface, and a stopped firewall has one finding."""
    name, guests = network.node.name, running_guests(network.node)
    is_lockout = any(item.kind == FIREWALL_LOCKS_OUT for item in blocked)
    by_kind: dict[Kind, list[_Blocked]] = {}
    for item in blocked:
        kind = FIREWALL_LOCKS_OUT if is_lockout and item.kind == FIREWALL_BLOCKS_ACCESS else item.kind
        by_kind.setdefault(kind if firewall.running else STOPPED_FIREWALL_WOULD_BLOCK, []).append(item)
    for kind, items in by_kind.items():
        services = grouped((item.hosts, item.service) for item in items)
        what = ", and ".join(f"{' and '.join(names)} for {hosts}" for hosts, names in services.items())
        verb = "blocks" if firewall.running else "is stopped; when started, it will block"
        effect = "they keep running, but cannot be managed from the blocked hosts"
        if kind in (FIREWALL_BLOCKS_COROSYNC, FIREWALL_DROPS_INCOMING_COROSYNC):
            effect = "without quorum, HA stops its guests and no guest can start"
        elif not firewall.running:
            effect = "not filtered now"
        evidence = [
            *dict.fromkeys(reason for item in items for reason in item.reasons),
            *_change_lines(firewall),
            *([f"guests at risk: {listed(guests)} ({effect})"] if guests else []),
        ]
        fix = STOP_NFTABLES if firewall.nftables and kind == FIREWALL_LOCKS_OUT else ()
        yield kind.finding(name, f"the firewall of {name} {verb} {what}", evidence, fix=fix, affected=guests)


def _change_lines(firewall: Firewall) -> Iterator[str]:
    yield f"{firewall.cluster.path} enables the firewall, and was changed {span(firewall.cluster.age)} ago"
    if firewall.host:
        yield f"{firewall.host.path} was changed {span(firewall.host.age)} ago"
