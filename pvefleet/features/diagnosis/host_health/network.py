"""Findings about a node's addresses, bridges and bonds, and about a pending network change."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from pvefleet.core.finding import Finding
from pvefleet.core.findings.network import (
    INTERFACE_NOT_WORKING,
    NETWORK_CHANGE_PENDING,
    NO_WORKING_PORT,
    OWN_ADDRESS_MISSING,
    PORT_NOT_WORKING,
)
from pvefleet.core.formatting import listed
from pvefleet.facts.host.network import PENDING_FILE, NetworkConfig
from pvefleet.model.cluster import Cluster
from pvefleet.model.network.interfaces import NodeNetwork, PortFault, PortState, node_network, running_guests
from pvefleet.model.network.isolation import isolated_nodes
from pvefleet.model.node import ClusterNode
from pvefleet.model.nodes.health import unread_source_findings


def network_findings(cluster: Cluster) -> Iterator[Finding]:
    """Yield the findings about each node's network. Each faulty port appears in one finding only."""
    for node in cluster.responding_nodes:
        yield from unread_source_findings(node, (node.interfaces, node.network_files))
        if network := node_network(node):
            yield from _NodeChecks(cluster, network).findings()
        yield from _pending_change_findings(cluster, node)


class _NodeChecks:
    """The checks of one node, which remember the addresses and faults that are already reported."""

    def __init__(self, cluster: Cluster, network: NodeNetwork) -> None:
        self.facts, self.network, self.name = cluster, network, network.node.name
        self.node = cluster.node(self.name)
        self.active = network.config.stack(*network.config.auto)
        isolation = isolated_nodes(cluster).get(self.name)
        self.reported_addresses = set(isolation.addresses if isolation else ())
        self.reported_ports = {fault.name for fault in isolation.faults} if isolation else set()

    def findings(self) -> Iterator[Finding]:
        """Yield the findings, from the node's own addresses to its other interfaces."""
        yield from self._own_address_findings()
        uplinks = {name: self.network.uplink(name) for name in self.active}
        by_owner: dict[str, list[PortFault]] = {}
        for fault in dict.fromkeys(fault for uplink in uplinks.values() for fault in uplink.faults):
            if fault.owner and fault.name not in self.reported_ports:
                by_owner.setdefault(fault.owner, []).append(fault)
        for owner, faults in by_owner.items():
            yield from self._port_findings(owner, tuple(faults))
        for name, uplink in uplinks.items():
            yield from self._interface_findings(name, uplink.faults)

    def _own_address_findings(self) -> Iterator[Finding]:
        network = self.network
        uses = {f"corosync link {link}": addresses for link, addresses in network.link_addresses.items()}
        purposes: dict[str, list[str]] = {}
        for purpose, addresses in {**uses, "the hostname": network.host_addresses}.items():
            if addresses and not network.holders(*addresses) and self.reported_addresses.isdisjoint(addresses):
                purposes.setdefault(addresses[0], []).append(purpose)
        for address, used_for in purposes.items():
            lines, faults = network.explain_missing(address)
            self.reported_addresses.add(address)
            self.reported_ports.update(fault.name for fault in faults)
            guests = self._guests_on([name for fault in faults for name in self._dependents(fault.name)])
            message = f"{address}, the address of {' and '.join(used_for)}, is on no interface of {self.name}"
            evidence = [*lines, *network.describe(faults), *_guest_lines(guests)]
            yield OWN_ADDRESS_MISSING.finding(self.name, message, evidence, affected=guests)

    def _port_findings(self, owner: str, faults: tuple[PortFault, ...]) -> Iterator[Finding]:
        network, dependents = self.network, self._dependents(owner)
        has_failed = network.uplink(owner).works is False
        addressed, guests = [name for name in dependents if network.has_address(name)], self._guests_on(dependents)
        are_guests_known = self.node.guest_processes.is_read and self.node.config_files.is_read
        is_used = bool(addressed or guests) or not are_guests_known
        is_bond = not network.config.words(owner, "bridge-ports", "ovs-ports")
        # An empty socket is ordinary on a spare bridge, and on a bridge that serves as a switch.
        if not (is_used and (has_failed or is_bond)):
            faults = tuple(fault for fault in faults if fault.state is not PortState.NO_CARRIER)
        if not faults:
            return
        self.reported_ports.update(fault.name for fault in faults)
        evidence = [
            *network.describe(faults),
            *([f"addresses of {self.name} at risk: those on {listed(addressed)}"] if addressed else []),
            *_guest_lines(guests),
        ]
        causes = listed([f"{fault.name} {fault.state}" for fault in faults])
        if has_failed and (addressed or guests):
            message = f"{owner} on {self.name} has no connection to the network: {causes}"
            yield NO_WORKING_PORT.finding(self.name, message, evidence, affected=guests)
        else:
            message = f"{owner} on {self.name} has {'no working' if has_failed else 'lost a'} port: {causes}"
            yield PORT_NOT_WORKING.finding(self.name, message, evidence, affected=guests)

    def _interface_findings(self, name: str, faults: tuple[PortFault, ...]) -> Iterator[Finding]:
        """Yield a finding for an interface with an address, unless its fault is reported already."""
        network, addresses = self.network, self.network.config.addresses(name)
        if not addresses or any(fault.owner or fault.name in self.reported_ports for fault in faults):
            return
        if name in network.config.hotplug and PortFault(name, PortState.MISSING) in faults:
            return
        missing = [
            address
            for address in addresses
            if network.resolve(address) and not network.holders(address) and address not in self.reported_addresses
        ]
        if faults:
            self.reported_ports.update(fault.name for fault in faults)
            cause, evidence = f"{faults[0].name} {faults[0].state}", network.describe(faults)
        elif missing:
            cause, evidence = f"{listed(missing)} is on no interface", network.explain_missing(missing[0])[0]
        else:
            return
        guests = self._guests_on(self._dependents(name))
        message = f"{name} ({listed(addresses)}) on {self.name} is not working: {cause}"
        yield INTERFACE_NOT_WORKING.finding(self.name, message, [*evidence, *_guest_lines(guests)], affected=guests)

    def _dependents(self, name: str) -> list[str]:
        """Return *name* and the interfaces above it."""
        return [name, *(upper for upper in self.active if name in self.network.config.stack(upper)[1:])]

    def _guests_on(self, bridges: Sequence[str]) -> list[int]:
        return _guests_on(self.facts, self.node, bridges)


def _guests_on(cluster: Cluster, node: ClusterNode, bridges: Sequence[str]) -> list[int]:
    """Return the running guests of *node* that have a network device on one of *bridges*."""
    running = set(running_guests(node))
    guests = cluster.guests if running and bridges and node.config_files.was_polled else ()
    return [guest.vmid for guest in guests if guest.vmid in running and not guest.bridges.isdisjoint(bridges)]


def _guest_lines(guests: Sequence[int]) -> list[str]:
    return [f"guests at risk: {listed(guests)}"] if guests else []


def _pending_change_findings(cluster: Cluster, node: ClusterNode) -> Iterator[Finding]:
    files = node.network_files.or_none
    if files is None or files.pending is None:
        return
    current = files.current or NetworkConfig((), {}, {})
    changed = [
        name
        for name in {**current.stanzas, **files.pending.stanzas}
        if _summary(current, name) != _summary(files.pending, name)
    ]
    guests = _guests_on(cluster, node, [name for name in current.stanzas if set(current.stack(name)) & set(changed)])
    evidence = [*([f"addresses or ports change on {listed(changed)}"] if changed else []), *_guest_lines(guests)]
    message = f"{node.name} will apply the changes in {PENDING_FILE} at its next boot"
    yield NETWORK_CHANGE_PENDING.finding(node.name, message, evidence, affected=guests)


def _summary(config: NetworkConfig, name: str) -> tuple[object, ...]:
    return config.addresses(name), config.lower(name), name in config.stack(*config.auto)
