"""Create SSH nodes from the entries of hosts.toml. The OpenSSH transport is imported only if a node uses it."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from pathlib import Path
from typing import TYPE_CHECKING

from pvefleet.core.inventory import Inventory, NodeEntry, Policy
from pvefleet.transport.ssh.hostkeys import fetch_host_key
from pvefleet.transport.ssh.identity import Keyring
from pvefleet.transport.ssh.known_hosts import HostKey, KnownHosts, read
from pvefleet.transport.ssh.node import SshNode
from pvefleet.transport.ssh.routes import Gateway, RouteFinder

if TYPE_CHECKING:
    from pvefleet.transport.ssh.system_node import SystemSshNode


def ssh_nodes(
    entries: Sequence[NodeEntry],
    inventory: Inventory,
    *,
    passphrase: Callable[[Path], str | None],
    peers: Sequence[NodeEntry] = (),
    sudo: bool = True,
    known_hosts: KnownHosts | None = None,
) -> tuple[SshNode | SystemSshNode, ...]:
    """Return a node for each entry, with its transport. Nodes connect at their first command; keys are loaded now.

    Nodes whose login may ask for a password connect now, while the operator can be prompted.
    Closing all the nodes also closes the gateways and jump nodes that they used.

    Args:
        passphrase: asks for the passphrase of an encrypted private key, once per file. Returns None if there is none.
        peers: additional nodes that may serve as jump hosts. They are connected only when needed.
        sudo: run commands through sudo if the login user is not root.
        known_hosts: the trusted host keys, to use instead of the inventory's known_hosts file.

    Raises:
        HostKeysError: the known_hosts file exists but cannot be read.
    """
    known_hosts = known_hosts or read(inventory.known_hosts)
    policies = {cluster.name: cluster.policy for cluster in inventory.clusters}
    nodes: dict[str, SshNode | SystemSshNode] = {}
    if by_openssh := [entry for entry in entries if entry.openssh]:
        from pvefleet.transport.ssh.login_prompts import with_prompts
        from pvefleet.transport.ssh.system_node import system_nodes
        from pvefleet.transport.ssh.user_keys import unlock_key_if_needed

        seconds = policies.get(by_openssh[0].cluster, Policy()).connect_seconds
        unlock_key_if_needed(by_openssh[0], inventory, known_hosts, seconds)
        opened = system_nodes(by_openssh, inventory, seconds, peers=peers, sudo=sudo, known=known_hosts)
        nodes |= {node.name: node for node in opened}
        with_prompts([node.connect_now for node in opened if node.entry.openssh and node.entry.openssh.prompts])
    by_fabric = [entry for entry in entries if not entry.openssh]
    fabric_peers = [entry for entry in peers if by_fabric and not entry.openssh]
    keyring = Keyring(passphrase)
    finder = _route_finder((*by_fabric, *fabric_peers), inventory, keyring, known_hosts)

    def node(entry: NodeEntry) -> SshNode:
        identity = keyring.identity(entry.identity)
        seconds = policies.get(entry.cluster, Policy()).connect_seconds
        return SshNode(entry, identity=identity, known=known_hosts, finder=finder, connect_seconds=seconds, sudo=sudo)

    fabric_nodes = tuple(map(node, by_fabric))
    nodes |= {fabric_node.name: fabric_node for fabric_node in fabric_nodes}
    finder.set_jump_nodes(fabric_nodes, tuple(node(entry) for entry in fabric_peers if entry.name not in nodes))
    return tuple(nodes[entry.name] for entry in entries)


def fetch_node_host_key(
    entry: NodeEntry,
    inventory: Inventory,
    *,
    passphrase: Callable[[Path], str | None],
    seconds: float = 7.0,
    known_hosts: KnownHosts | None = None,
) -> HostKey:
    """Fetch the host key of *entry* like ``hostkeys.fetch_host_key``, but through the node's gateway if it has one.

    The gateway's own key must be pinned. For *known_hosts*, see :func:`ssh_nodes`.
    """
    known_hosts = known_hosts or read(inventory.known_hosts)
    if entry.openssh:
        from pvefleet.transport.ssh.system_login import fetch_key_with_ssh

        return fetch_key_with_ssh(entry, inventory, known_hosts, seconds)
    finder = _route_finder((entry,), inventory, Keyring(passphrase), known_hosts)
    try:
        return fetch_host_key(
            entry, seconds=seconds, routes=finder.direct(entry), prefer=known_hosts.key_types(entry.name)
        )
    finally:
        finder.close()


def _route_finder(
    entries: Sequence[NodeEntry], inventory: Inventory, keyring: Keyring, known: KnownHosts
) -> RouteFinder:
    """Return the route finder for *entries*. Gateway keys are loaded now, while the operator can be prompted."""
    gateway_names = {entry.gateway for entry in entries}
    gateways = [entry for entry in inventory.gateways if entry.name in gateway_names]
    return RouteFinder([Gateway(entry, keyring.identity(entry.identity), known) for entry in gateways])
