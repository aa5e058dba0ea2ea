"""Find another network for corosync if the nodes respond, but their links are dead and no partition is quorate."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import replace
from ipaddress import ip_interface

from pvefleet.core.advice import Fix, pvefleet_step, remark
from pvefleet.core.task_call import TaskCall
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.runs.held_run import RUNS
from pvefleet.model.membership import is_split_without_quorum, membership
from pvefleet.model.network.interfaces import NodeNetwork, node_network

_LINK_NUMBERS = range(8)


def spare_network_fix(facts: ClusterFacts) -> Fix:
    """Return the step that adds a link on a subnet that all nodes share; empty if that is not possible now."""
    is_leased = any(node[RUNS].or_none for node in facts.responding_nodes)
    if is_leased or not is_split_without_quorum(facts):
        return ()
    peers = membership(facts).peers
    networks = {node.name: network for node in facts.responding_nodes if (network := node_network(node))}
    spare = {peer.name: _spare_addresses(networks[peer.name]) if peer.name in networks else {} for peer in peers}
    free_links = set(_LINK_NUMBERS) - {link for peer in peers for link, _ in peer.addresses}
    for subnet in spare[peers[0].name] if free_links else ():
        addresses = {name: by_subnet[subnet] for name, by_subnet in spare.items() if subnet in by_subnet}
        # A host-only bridge often has the same address on every node.
        if len(set(addresses.values())) == len(peers):
            options = (part for name, address in addresses.items() for part in ("--address", f"{name}={address}"))
            command = TaskCall("cluster.add-link --link", min(free_links), *options)
            text = f"add a corosync link on {subnet}, where every node has an address"
            return (pvefleet_step(text, command, condition="If you cannot repair that network now"),)
    return ()


def new_subnet_fix(facts: ClusterFacts) -> Fix:
    """Return the fix for nodes that were all given new addresses; empty if no link can be added now."""
    cause = remark("The network configuration of every node has new addresses, but corosync.conf has the old ones")
    steps = [
        replace(step, condition="", text=step.text[:1].upper() + step.text[1:]) for step in spare_network_fix(facts)
    ]
    return (cause, *steps) if steps else ()


def _spare_addresses(network: NodeNetwork) -> dict[str, str]:
    """Return the node's address by subnet, on interfaces without a corosync link. Working uplinks come first."""
    used = network.holders(*(address for addresses in network.link_addresses.values() for address in addresses))
    by_subnet: dict[str, str] = {}
    for works in (True, None):
        for interface in network.interfaces:
            entries = [entry for entry in interface.addresses if entry.scope == "global"]
            if entries and interface not in used and network.uplink(interface.name).works is works:
                for entry in entries:
                    with suppress(ValueError):
                        subnet = ip_interface(f"{entry.address}/{entry.prefix}").network
                        by_subnet.setdefault(str(subnet), entry.address)
    return by_subnet
