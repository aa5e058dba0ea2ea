"""Find the fault in a node's own network or firewall that keeps all its corosync links from working."""

from __future__ import annotations

from dataclasses import dataclass

from pvefleet.core.finding import Finding
from pvefleet.core.findings.network import CUT_OFF_BY_FIREWALL, NODE_CUT_OFF, STOP_NFTABLES
from pvefleet.core.formatting import listed
from pvefleet.facts.cluster_facts import NodeFacts
from pvefleet.facts.isolation import firewall_of
from pvefleet.model.network.corosync_firewall import link_filters
from pvefleet.model.network.interfaces import NodeNetwork, PortFault, PortState, node_network, running_guests


@dataclass(frozen=True, slots=True)
class Isolation:
    """Why none of a node's corosync links can work.

    Attributes:
        finding: the finding that reports this.
        addresses: the link addresses that are on no interface.
        faults: the faults that the finding already lists.
        is_readdressed: whether the node's network configuration no longer has any of its link addresses.
    """

    finding: Finding
    addresses: tuple[str, ...] = ()
    faults: tuple[PortFault, ...] = ()
    is_readdressed: bool = False


def find_isolation(node: NodeFacts) -> Isolation | None:
    """Return why *node*, which sees no other member, is cut off; None if the cause is not known to be its own."""
    network = node_network(node)
    return (_without_network(network) or _behind_firewall(network)) if network else None


def _without_network(network: NodeNetwork) -> Isolation | None:
    links = network.link_addresses
    missing: dict[int, str] = {}
    lines: list[str] = []
    faults: list[PortFault] = []
    is_only_unplugged = False
    for link, addresses in links.items():
        uplinks = [network.uplink(holder.name) for holder in network.holders(*addresses)]
        if not addresses or any(uplink.works is not False for uplink in uplinks):
            return None
        if uplinks:
            found = tuple(fault for uplink in uplinks for fault in uplink.faults)
            is_only_unplugged |= any(fault.state is PortState.NO_CARRIER for fault in found)
        else:
            missing[link] = addresses[0]
            explanation, found = network.explain_missing(addresses[0])
            lines += [f"{addresses[0]} (corosync link {link}) is on no interface", *explanation]
        faults += found
    # A direct cable also loses its carrier if the peer is off. Only a node without any connection is surely cut off.
    if not links or (is_only_unplugged and _has_connection(network)):
        return None
    unique, name = tuple(dict.fromkeys(faults)), network.node.name
    if len(missing) == len(links):
        cause = f"{listed(list(missing.values()))} {'is' if len(missing) == 1 else 'are'} on no interface"
    else:
        cause = listed([f"{fault.name} {fault.state}" for fault in unique])
    guests = running_guests(network.node)
    evidence = [*lines, *network.describe(unique), *_guest_lines(guests)]
    finding = NODE_CUT_OFF.finding(name, f"{name} is cut off from the cluster: {cause}", evidence, affected=guests)
    is_unassigned = bool(network.config.stanzas) and not any(map(network.configured_on, missing.values()))
    return Isolation(finding, tuple(missing.values()), unique, is_unassigned and len(missing) == len(links))


def _has_connection(network: NodeNetwork) -> bool:
    names = (interface.name for interface in network.interfaces)
    return any(network.has_address(name) and network.uplink(name).works for name in names)


def _behind_firewall(network: NodeNetwork) -> Isolation | None:
    firewall = firewall_of(network.node)
    filters = list(link_filters(network, firewall)) if firewall and firewall.running else []
    covers_all_links = {link_filter.link for link_filter in filters} == set(network.link_addresses)
    if not (firewall and filters and covers_all_links and all(link_filter.is_blocked for link_filter in filters)):
        return None
    name, guests = network.node.name, running_guests(network.node)
    reasons = dict.fromkeys(reason for link_filter in filters for reason in link_filter.reasons)
    message = f"{name} is cut off from the cluster: its firewall blocks all corosync links"
    fix = STOP_NFTABLES if firewall.nftables else ()
    evidence = [*reasons, *_guest_lines(guests)]
    return Isolation(CUT_OFF_BY_FIREWALL.finding(name, message, evidence, fix=fix, affected=guests))


def _guest_lines(guests: list[int]) -> list[str]:
    return [f"guests at risk: {listed(guests)} (still running here; do not start them elsewhere)"] if guests else []
