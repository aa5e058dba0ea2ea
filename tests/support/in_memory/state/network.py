"""The cables, addresses and corosync links of the in-memory cluster."""

from __future__ import annotations

import json

from tests.support.in_memory.node import Answer, WorldNode


class Network:
    """The part of :class:`World` that decides which nodes reach each other. Link N uses 10.(77 + N).0.NODEID."""

    nodes: dict[str, WorldNode]
    links: int

    def __init__(self) -> None:
        super().__init__()
        self.bridge = "vmbr0"
        """The bridge that every node has for its guests."""
        self.link_addresses: dict[int, dict[str, str]] | None = None
        """The addresses that corosync is using, by link and node, if they are not the default addresses."""
        self.cut: set[tuple[str, int]] = set()
        """The node and the link of each cable that is cut."""
        self.transfer_networks: dict[str, str] = {}
        """The ``migration`` and ``replication`` networks of datacenter.cfg."""
        self.login_errors: dict[tuple[str, str], str] = {}
        """What ssh prints when the first node fails to log in to the second."""

    def addresses(self, name: str) -> list[str]:
        """Return the node's default address on each link."""
        return [f"10.{77 + link}.0.{self.nodes[name].nodeid}" for link in range(self.links)]

    def running_links(self) -> dict[int, dict[str, str]]:
        """Return the addresses that corosync is using, by link and node."""
        if self.link_addresses is not None:
            return self.link_addresses
        return {link: {n.name: f"10.{77 + link}.0.{n.nodeid}" for n in self.nodelist} for link in range(self.links)}

    def can_ping(self, source: str, target: str, link: int) -> bool:
        """Check that packets pass in both directions on one link."""
        ends = self.nodes[source], self.nodes[target]
        return source == target or not any(
            not own.is_powered
            or (own.name, link) in self.cut
            or f"10.{77 + link}.0.{peer.nodeid}" in own.wrong_neighbours
            for own, peer in (ends, ends[::-1])
        )

    def are_connected(self, first: WorldNode, second: WorldNode) -> bool:
        """Check that corosync on two running nodes can exchange packets."""
        if first is second:
            return True
        if first.is_udp_blocked or second.is_udp_blocked or first.loaded_key != second.loaded_key:
            return False
        has_fault = self.cut or first.wrong_neighbours or second.wrong_neighbours
        if not has_fault:
            return True
        confs = [node.loaded_conf for node in (first, second) if node.loaded_conf]
        shared = (link for link in self.running_links() if all(f"ring{link}_addr" in conf for conf in confs))
        return any(self.can_ping(first.name, second.name, link) for link in shared)

    def _is_link_connected(self, node: WorldNode, other: WorldNode, link: int) -> bool:
        is_member = (
            other.corosync == "running" and other.partition == node.partition and self.are_connected(node, other)
        )
        return is_member and self.can_ping(node.name, other.name, link)

    def _transfer_networks(self, node: WorldNode) -> Answer:
        lines = [f"{purpose} {network}" for purpose, network in self.transfer_networks.items()]
        addresses = ({"family": "inet", "local": address, "prefixlen": 24} for address in self.addresses(node.name))
        lines.append(json.dumps([{"addr_info": [address]} for address in addresses]))
        return 0, "\n".join(lines) + "\n", ""

    def _node_logins(self, node: WorldNode) -> Answer:
        text = ""
        for other in self.members(node.name) if node.corosync == "running" else ():
            error = self.login_errors.get((node.name, other.name), "")
            if other is not node:
                text += f"{other.name}\t\t10.77.0.{other.nodeid}\t{255 if error else 0}\t\t{error}\n"
        return 0, text, ""

    def _links(self, node: WorldNode) -> Answer:
        text = f"Local node ID {node.nodeid}, transport knet\n"
        for link, addresses in sorted(self.running_links().items()):
            text += f"LINK ID {link} udp\n\taddr\t= {addresses[node.name]}\n\tstatus:\n"
            for other in self.nodelist:
                up = "connected" if self._is_link_connected(node, other, link) else "disconnected"
                text += f"\t\tnodeid:{other.nodeid:11d}:\t{'localhost' if other is node else up}\n"
        return 0, text, ""

    def _reach(self, node: WorldNode) -> Answer:
        text = f"Local node ID {node.nodeid}, transport knet\n"
        for other in self.members(node.name):
            if other is node:
                continue
            text += f"nodeid: {other.nodeid} reachable\n"
            for link, addresses in sorted(self.running_links().items()):
                up = "enabled connected" if self._is_link_connected(node, other, link) else "enabled"
                route = f"{addresses[node.name]}->{addresses[other.name]}"
                text += f"   LINK: {link} udp ({route}) {up} mtu: 1397\n"
            text += "\n"
        return 0, text, ""

    def _knet(self, node: WorldNode) -> Answer:
        text = ""
        for other in self.members(node.name):
            for link in self.running_links():
                key = f"stats.knet.node{other.nodeid}.link{link}"
                text += f"{key}.connected (u8) = 1\n{key}.down_count (u32) = 1\n{key}.enabled (u8) = 1\n"
                text += f"{key}.latency_ave (u32) = 310\n{key}.latency_max (u32) = 920\n{key}.mtu (u32) = 1397\n"
        return (0, text, "") if node.corosync == "running" else (1, "", "Failed to initialize the cmap API.")

    def _interfaces(self, node: WorldNode) -> Answer:
        def interface(name: str, address: str, kind: str = "") -> dict[str, object]:
            attributes = {"ifname": name, "mtu": 1500, "operstate": "UP"}
            local = {"family": "inet", "local": address, "prefixlen": 24, "scope": "global"}
            return attributes | ({"linkinfo": {"info_kind": kind}} if kind else {}) | {"addr_info": [local]}

        nics = [
            interface(f"eth{link}", address) | {"link_type": "ether", "address": mac_address(node, link)}
            for link, address in enumerate(self.addresses(node.name))
        ]
        return 0, json.dumps([interface("lo", "127.0.0.1"), *nics, interface("vmbr0", "192.0.2.1", "bridge")]), ""

    def _corosync_errors(self, node: WorldNode) -> Answer:
        senders = [
            peer.name
            for peer in self.nodes.values()
            if peer.loaded_key != node.loaded_key and peer.corosync == node.corosync == "running"
            if self.can_ping(peer.name, node.name, 0)
        ]
        lines = (f"[KNET  ] rx: Unable to decrypt packet from {self.addresses(name)[0]}:5405\n" for name in senders)
        return 0, "".join(lines), ""

    def _link_pings(self, node: WorldNode) -> Answer:
        """Report nothing for a partition that a test has set without a cause."""
        lines = (
            f"{address} {'all' if self.can_ping(node.name, peer.name, link) else 'none'}\n"
            for peer in self.nodes.values()
            for link, address in enumerate(self.addresses(peer.name))
            if peer.partition == node.partition
        )
        return 0, "".join(lines), ""

    def _link_neighbours(self, node: WorldNode) -> Answer:
        text = ""
        for peer in (peer for peer in self.nodes.values() if peer is not node and peer.partition == node.partition):
            for link, address in enumerate(self.addresses(peer.name)):
                entry = f"lladdr {mac_address(peer, link)} REACHABLE"
                if address in node.wrong_neighbours:
                    entry = "lladdr 02:00:00:00:99:01 PERMANENT"
                elif {(node.name, link), (peer.name, link)} & self.cut or not peer.is_powered:
                    entry = "FAILED"
                text += f"{address} dev eth{link} {entry} \n"
        return 0, text, ""


def mac_address(node: WorldNode, link: int) -> str:
    return f"02:00:00:00:{node.nodeid:02x}:{link:02x}"
