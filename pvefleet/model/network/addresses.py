"""The IP addresses of a node, and the matching of host names and address literals against them."""

from __future__ import annotations

from ipaddress import IPv4Address, IPv6Address, ip_address

from pvefleet.facts.cluster_facts import NodeFacts
from pvefleet.facts.quorum.preflight import PREFLIGHT

Address = IPv4Address | IPv6Address


def parse_address(text: str) -> Address | None:
    """Parse *text* as an IP address. Return None if it is not one, for example if it is a host name."""
    try:
        return ip_address(text)
    except ValueError:
        return None


def own_addresses(node: NodeFacts) -> dict[Address, int]:
    """Map the node's interface addresses, except loopback, to their MTU."""
    interfaces = node[PREFLIGHT].interfaces.or_else(())
    mtus = {parse_address(entry.address): interface.mtu for interface in interfaces for entry in interface.addresses}
    return {address: mtu for address, mtu in mtus.items() if address and not address.is_loopback}


def find_own_address(node: NodeFacts, text: str) -> Address | None:
    """Return the node's own address that *text* refers to, or None.

    *text* is an IP address or a host name as the node resolves it, because corosync.conf allows both.
    """
    address = parse_address(text)
    resolved = {lookup.name: lookup.addresses for lookup in node[PREFLIGHT].names.or_else(())}
    candidates = [address] if address else [parse_address(result) for result in resolved.get(text, ())]
    own = own_addresses(node)
    return next((candidate for candidate in candidates if candidate in own), None)
