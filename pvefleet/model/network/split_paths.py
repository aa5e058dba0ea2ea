"""Find the fault in the network between two responding nodes that are in different corosync partitions."""

from __future__ import annotations

import shlex
from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from pvefleet.core.advice import Fix, manual_step, native_step
from pvefleet.core.finding import Finding
from pvefleet.core.findings.links import LINK_DOWN, LINK_LOW_MTU
from pvefleet.core.findings.network import FIREWALL_BLOCKS_COROSYNC, OWN_ADDRESS_MISSING
from pvefleet.core.formatting import listed
from pvefleet.core.report import LinkState
from pvefleet.facts.isolation import firewall_of, probe_of
from pvefleet.facts.quorum.split_probe import NeighbourEntry, Replies
from pvefleet.model.network.corosync_firewall import LinkFilter, link_filters
from pvefleet.model.network.interfaces import NodeNetwork
from pvefleet.model.network.links import link_state

_TEST_LINK = native_step("Then test link {link} on {subject}", "ping -c 3 {address}", node="{subject}")
_REPAIR_PATH = (manual_step("Repair the cable, switch port, VLAN or firewall between {subject} and {peer}"), _TEST_LINK)
_REMOVE_DUPLICATE = (manual_step("Remove {address} from the other host"), _TEST_LINK)
_REMOVE_LINES = manual_step("Remove any line in /etc/network/interfaces or /etc/ethers that creates the entries")
_ALIGN_MTU = (
    manual_step("Set the same MTU on {subject}, on {peer} and on the switches between them"),
    native_step("Then test link {link} on {subject}", "ping -c 3 -s 16000 {address}", node="{subject}"),
)
_ALLOW_UDP = (
    manual_step("Allow UDP ports 5405 to 5412 in the packet filters of {subject} and {peer} and between them"),
    native_step("Then check the links on {subject}", "corosync-cfgtool -s", node="{subject}"),
)


def static_neighbour_findings(networks: Sequence[NodeNetwork]) -> Iterator[Finding]:
    """Yield a finding for each node with static neighbour entries that send a peer's packets to another MAC address."""
    for network in networks:
        wrong = [
            (entry, peer)
            for peer in networks
            for addresses in peer.link_addresses.values()
            for entry in _entries(network, addresses)
            if entry.is_static and _is_foreign(entry, peer) and _pings_between(network, peer, entry) is not Replies.ALL
        ]
        if wrong:
            name, peers = network.node.name, list(dict.fromkeys(peer.node.name for _, peer in wrong))
            evidence = [_describe_entry(network, entry, peer) for entry, peer in wrong]
            entries = (*(entry for entry, _ in wrong), *_unverified_entries(network, networks))
            deletions = (shlex.join(("ip", "neigh", "del", entry.address, "dev", entry.interface)) for entry in entries)
            fix = (
                _REMOVE_LINES,
                native_step("Delete the entries on {subject}", "; ".join(deletions), node="{subject}"),
            )
            message = f"{name} has static neighbour (ARP) entries with wrong MAC addresses for {listed(peers)}"
            yield LINK_DOWN.finding(name, message, evidence, fix=fix)


@dataclass(frozen=True, slots=True)
class LinkPath:
    """One corosync link from a node outside the main partition (*own*) to a node inside it (*peer*)."""

    link: int
    own: NodeNetwork
    peer: NodeNetwork

    @property
    def is_connected(self) -> bool:
        """Whether corosync's own heartbeats pass."""
        quorum = self.peer.node.quorum.or_none
        return quorum is not None and link_state(self.own.node, quorum.nodeid, self.link) is LinkState.CONNECTED

    @property
    def replies(self) -> Replies | None:
        """Which pings the peer answered; None if the link was not tested."""
        return _pings(self.own, self.peer.link_addresses[self.link])

    def certain_fault(self) -> Finding | None:
        """Return the fault that keeps this link down for certain, if any."""
        if self.is_connected:
            return None
        return self._missing_address() or self._firewall_block() or self._no_neighbour()

    def probable_fault(self) -> Finding | None:
        """Return the fault that the tests suggest. Firewalls often drop pings, and routers may answer ARP for hosts."""
        own, peer, address = self.own.node.name, self.peer.node.name, self._address
        if self.is_connected:
            if self.replies is not Replies.SMALL:
                return None
            mtus = [
                f"{end.node.name}: {interface.name} has MTU {interface.mtu}"
                for end in (self.own, self.peer)
                for interface in end.holders(*end.link_addresses[self.link])
            ]
            message = f"link {self.link} loses large packets between {own} and {peer} (MTU mismatch)"
            return LINK_LOW_MTU.finding(own, message, mtus, fix=_ALIGN_MTU, peer=peer, link=self.link, address=address)
        for entry in _entries(self.own, (address,)):
            if _is_foreign(entry, self.peer) and not entry.is_static:
                evidence = [_describe_entry(self.own, entry, self.peer)]
                return self._down(f"another host answers for {address}, which is {peer}", _REMOVE_DUPLICATE, evidence)
        if self.replies is Replies.NONE:
            message = f"{own} gets no reply to corosync packets or pings from {peer} on link {self.link} ({address})"
            return self._down(message, _REPAIR_PATH)
        if self.replies is None:
            return None
        return self._down(
            f"pings pass from {own} to {peer} on link {self.link}, but corosync packets do not", _ALLOW_UDP
        )

    @property
    def _address(self) -> str:
        return self.peer.link_addresses[self.link][0]

    def _down(self, message: str, fix: Fix, evidence: Sequence[str] = ()) -> Finding:
        own, peer = self.own.node.name, self.peer.node.name
        return LINK_DOWN.finding(own, message, evidence, fix=fix, peer=peer, link=self.link, address=self._address)

    def _missing_address(self) -> Finding | None:
        for end in (self.own, self.peer):
            addresses, name = end.link_addresses[self.link], end.node.name
            if not end.holders(*addresses):
                message = f"{addresses[0]}, the address of corosync link {self.link}, is on no interface of {name}"
                return OWN_ADDRESS_MISSING.finding(name, message, end.explain_missing(addresses[0])[0])
        return None

    def _firewall_block(self) -> Finding | None:
        ends = [(self.own, self._filter(self.own, self.peer)), (self.peer, self._filter(self.peer, self.own))]
        is_mutual = all(link_filter and link_filter.outgoing for _, link_filter in ends)
        for end, link_filter in ends:
            if link_filter and (link_filter.is_blocked or is_mutual):
                name = end.node.name
                message = f"the firewall of {name} blocks corosync link {self.link} (UDP port {link_filter.port})"
                return FIREWALL_BLOCKS_COROSYNC.finding(name, message, link_filter.reasons)
        return None

    def _filter(self, end: NodeNetwork, other: NodeNetwork) -> LinkFilter | None:
        firewall = firewall_of(end.node)
        filters = link_filters(end, firewall) if firewall and firewall.running else ()
        return next((found for found in filters if (found.link, found.peer) == (self.link, other.node.pve_name)), None)

    def _no_neighbour(self) -> Finding | None:
        entries = _entries(self.own, (self._address,))
        if self.replies is not Replies.NONE or not entries or any(entry.mac for entry in entries):
            return None
        own, peer = self.own.node.name, self.peer.node.name
        message = f"{own} gets no ARP or ping reply from {peer} on link {self.link} ({self._address})"
        return self._down(message, _REPAIR_PATH)


def link_paths(own: NodeNetwork, peer: NodeNetwork) -> list[LinkPath]:
    """Return the links between two nodes; none unless the addresses of all of them are known."""
    links = own.link_addresses
    is_known = all(addresses and peer.link_addresses.get(link) for link, addresses in links.items())
    return [LinkPath(link, own, peer) for link in links] if is_known else []


def _entries(network: NodeNetwork, addresses: Sequence[str]) -> list[NeighbourEntry]:
    probe = probe_of(network.node)
    return [entry for entry in (probe.neighbours if probe else ()) if entry.address in addresses]


def _unverified_entries(network: NodeNetwork, networks: Sequence[NodeNetwork]) -> list[NeighbourEntry]:
    """Return the static entries for nodes that were not read. They may be wrong too; the kernel relearns them."""
    probe = probe_of(network.node)
    known = {address for peer in networks for addresses in peer.link_addresses.values() for address in addresses}
    return [entry for entry in (probe.neighbours if probe else ()) if entry.is_static and entry.address not in known]


def _pings(network: NodeNetwork, addresses: Sequence[str]) -> Replies | None:
    probe = probe_of(network.node)
    results = probe.pings.items() if probe else ()
    return next((replies for target, replies in results if set(network.resolve(target)) & set(addresses)), None)


def _pings_between(network: NodeNetwork, peer: NodeNetwork, entry: NeighbourEntry) -> Replies | None:
    """Return the result of the ping, in either direction, on the link that *entry* belongs to."""
    link = next(link for link, addresses in peer.link_addresses.items() if entry.address in addresses)
    return _pings(network, (entry.address,)) or _pings(peer, network.link_addresses.get(link, ()))


def _is_foreign(entry: NeighbourEntry, owner: NodeNetwork) -> bool:
    """Check that *entry* has a MAC address that no interface of *owner* has."""
    macs = {interface.mac for interface in owner.interfaces if interface.mac}
    return bool(entry.mac and macs) and entry.mac not in macs


def _describe_entry(network: NodeNetwork, entry: NeighbourEntry, owner: NodeNetwork) -> str:
    macs = listed([interface.mac or "none" for interface in owner.holders(entry.address)])
    text = f"{network.node.name}: {entry.address} on {entry.interface} is at {entry.mac} ({entry.state})"
    return f"{text}, but {owner.node.name} has {macs}" if macs else text
