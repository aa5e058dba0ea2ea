"""Which corosync links the firewall blocks.

Both ends of a link send from the port on which they listen. The firewall accepts replies, so a link works as long as
its packets can leave one node and enter the other, or can leave both nodes. Dropping incoming packets alone is
therefore not enough to block a link.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass

from parsers.corosync_conf import CorosyncConf
from pvefleet.facts.host.firewall import Firewall
from pvefleet.model.network.address_ranges import Addresses
from pvefleet.model.network.firewall_rules import Block, RuleSet, Traffic
from pvefleet.model.network.interfaces import NodeNetwork

_FIRST_PORT = 5405
_BUILT_IN_PORTS = (5404, 5405)
"""The ports that pve-firewall opens between the nodes."""
_NFTABLES_PORTS = range(5405, 5413)
"""The ports that proxmox-firewall opens before any rule applies."""


@dataclass(frozen=True, slots=True)
class LinkFilter:
    """What a node's firewall does to one link to one peer. A direction that is allowed has no block."""

    link: int
    port: int
    peer: str
    incoming: Block | None
    outgoing: Block | None

    @property
    def is_blocked(self) -> bool:
        """Whether this node's firewall alone prevents the link from being established."""
        return self.incoming is not None and self.outgoing is not None

    @property
    def reasons(self) -> list[str]:
        """The rules or policies that block either direction."""
        return [block.reason for block in (self.outgoing, self.incoming) if block]


def link_filters(network: NodeNetwork, firewall: Firewall) -> Iterator[LinkFilter]:
    """Yield the filter for each link and peer whose addresses are known."""
    node, rules = network.node, RuleSet(firewall)
    file = node.conf_running_file.or_none or node.conf_cluster_file.or_none
    for link, own in network.link_addresses.items():
        if file is None or len(own) != 1 or (firewall.nftables and _port(file.conf, link) in _NFTABLES_PORTS):
            continue
        port, holders = _port(file.conf, link), network.holders(*own)
        interface = (holders[0].name, *holders[0].altnames) if len(holders) == 1 else ()
        peers = {
            entry.name: Addresses.of(*network.resolve(dict(entry.addresses).get(link, "")))
            for entry in file.conf.nodes
            if entry.name and entry.name != node.pve_name
        }
        remote = Addresses.union(peers.values())
        built_in = remote if port in _BUILT_IN_PORTS else Addresses()
        directions = [
            rules.access(Traffic(direction, "udp", port, own[0], interface, built_in), remote)
            for direction in ("in", "out")
        ]
        for name, addresses in peers.items():
            incoming, outgoing = (
                None if access.allowed & addresses else next(iter(access.blocks_of(addresses)), None)
                for access in directions
            )
            yield LinkFilter(link, port, name, incoming, outgoing)


def _port(conf: CorosyncConf, link: int) -> int:
    settings = (dict(interface.settings) for interface in conf.interfaces if interface.number == link)
    written = next(settings, {}).get("mcastport", "")
    return int(written) if written.isascii() and written.isdecimal() and len(written) <= 5 else _FIRST_PORT + link
