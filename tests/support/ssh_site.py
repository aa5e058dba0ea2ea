"""Fixtures that provide in-process SSH servers and the nodes that connect to them."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import paramiko
import pytest

from pvefleet.core.inventory import ClusterEntry, Endpoint, GatewayEntry, Inventory, NodeEntry, Policy, SshDestination
from pvefleet.core.node import close_all
from pvefleet.transport.ssh.connect import ssh_nodes
from pvefleet.transport.ssh.node import SshNode
from pvefleet.transport.ssh.system_node import SystemSshNode
from tests.support.ssh_server import Behaviour, SshServer

HOST_KEYS = {name: paramiko.ECDSAKey.generate() for name in ("pve01", "pve02", "pve03", "bastion", "stranger")}


class Site:
    """A test network: a directory with a private key and pinned host keys, SSH servers, and nodes that use them."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.by_system_ssh = False
        self.openssh = False
        """Whether entries have ``transport = "openssh"``."""
        self.identity = directory / "id"
        self.known_hosts = directory / "known_hosts"
        self.servers: list[SshServer] = []
        self.nodes: list[SshNode] = []
        paramiko.ECDSAKey.generate().write_private_key_file(str(self.identity))
        pinned = (
            f"{name} {key.get_name()} {key.get_base64()}\n" for name, key in HOST_KEYS.items() if name != "stranger"
        )
        self.known_hosts.write_text("".join(pinned))

    def server(self, name: str = "pve01", behaviour: Behaviour | None = None, **behaviour_fields: object) -> SshServer:
        """Start a server with the host key of *name*."""
        server = SshServer(HOST_KEYS[name], behaviour or Behaviour(**behaviour_fields))  # type: ignore[arg-type]
        self.servers.append(server)
        return server

    def entry(self, name: str, *endpoints: Endpoint, links: tuple[str, ...] = (), gateway: str = "") -> NodeEntry:
        """Return an inventory entry whose address is the first of *endpoints*. The others are its alternatives."""
        return NodeEntry(
            name=name,
            pve_name=name,
            cluster="lab",
            endpoint=endpoints[0],
            alternatives=endpoints[1:],
            links=tuple(enumerate(links)),
            identity=self.identity,
            gateway=gateway,
            openssh=SshDestination(endpoints[0].host, endpoints[0].port) if self.openssh else None,
        )

    def connect(
        self, *entries: NodeEntry, gateways: tuple[GatewayEntry, ...] = (), seconds: float = 5.0, **options: object
    ) -> tuple[SshNode, ...]:
        """Return a node for each of *entries*. A node connects when it runs its first command."""
        policy = Policy(connect_seconds=seconds)
        clusters = (ClusterEntry("lab", True, entries, policy),)
        inventory = Inventory(self.directory / "hosts.toml", clusters, (), gateways, self.known_hosts)
        options.setdefault("passphrase", lambda _path: None)
        if self.by_system_ssh:
            sudo = bool(options.get("sudo", True))
            nodes = tuple(SystemSshNode(entry, inventory, seconds, sudo=sudo) for entry in entries)
        else:
            nodes = ssh_nodes(entries, inventory, **options)  # type: ignore[arg-type]
        self.nodes.extend(nodes)
        return nodes

    def node(self, server: SshServer, name: str = "pve01", seconds: float = 5.0) -> SshNode:
        """Return a node whose only address is that of *server*."""
        return self.connect(self.entry(name, server.endpoint), seconds=seconds)[0]

    def close(self) -> None:
        close_all(self.nodes)
        for server in self.servers:
            server.close()


@pytest.fixture
def site(tmp_path: Path) -> Iterator[Site]:
    """Yield a new test network, and close its nodes and servers after the test."""
    network = Site(tmp_path)
    yield network
    network.close()
