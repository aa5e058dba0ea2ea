"""Set the network interfaces of a cluster model's nodes, in the format of ``ip -json addr``."""

from __future__ import annotations

import json

from tests.support.in_memory.world import World


def set_link_interfaces(world: World, *interfaces: str) -> None:
    """Put the corosync links of every node on *interfaces*, which has one interface name per link."""
    for node in world.nodes.values():
        entries = [
            {
                "ifname": name,
                "mtu": 1500,
                "operstate": "UP",
                "addr_info": [
                    {"family": "inet", "local": f"10.{77 + link}.0.{node.nodeid}", "prefixlen": 24, "scope": "global"}
                    for link, interface in enumerate(interfaces)
                    if interface == name
                ],
            }
            for name in dict.fromkeys(interfaces)
        ]
        node.overrides["interfaces"] = (0, json.dumps(entries), "")
