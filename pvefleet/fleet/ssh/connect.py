"""Turning entries of hosts.toml into nodes that run commands over SSH."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from pathlib import Path

from pvefleet.core.inventory import Inventory, NodeEntry, Policy
from pvefleet.fleet.ssh.hostkeys import fetch
from pvefleet.fleet.ssh.identity import Keyring
from pvefleet.fleet.ssh.known_hosts import HostKey, KnownHosts, read
from pvefleet.fleet.ssh.node import SshNode
from pvefleet.fleet.ssh.routes import Gateway, RouteFinder


def ssh_nodes(
    entries: Sequence[NodeEntry],
    inventory: Inventory,
    *,
    passphrase: Callable[[Path], str | None],
    peers: Sequence[NodeEntry] = (),
    sudo: bool = True,
    known: KnownHosts | None = None,
) -> tuple[SshNode, ...]:
    """Return a node for each entry. It connects with its first command, but private keys are opened now.

    Closing all of them also closes the gateways and stepping stones they used.

    Args:
        passphrase: asks for the passphrase of an encrypted private key, once per file; None means there is none.
        peers: further nodes that may serve as stepping stones to them; they are connected to only if need be.
        sudo: may commands run as root where the login is another one?
        known: the host keys that hold, in place of those that are pinned in the inventory's file.

    Raises:
        HostKeysError: the file with the host keys exists and cannot be read.
    """
    known = known or read(inventory.known_hosts)
    keyring = Keyring(passphrase)
    policies = {cluster.name: cluster.policy for cluster in inventory.clusters}
    finder = _route_finder((*entries, *peers), inventory, keyring, known)

    def node(entry: NodeEntry) -> SshNode:
        identity = keyring.identity(entry.identity)
        seconds = policies.get(entry.cluster, Policy()).connect_seconds
        return SshNode(entry, identity=identity, known=known, finder=finder, connect_seconds=seconds, sudo=sudo)

    wanted = {entry.name for entry in entries}
    nodes = tuple(node(entry) for entry in entries)
    finder.lead_past(nodes, tuple(node(entry) for entry in peers if entry.name not in wanted))
    return nodes


def shown_host_key(
    entry: NodeEntry,
    inventory: Inventory,
    *,
    passphrase: Callable[[Path], str | None],
    seconds: float = 7.0,
    known: KnownHosts | None = None,
) -> HostKey:
    """Fetch the host key of *entry*, as ``hostkeys.fetch`` does, but through its gateway if it has one.

    The gateway's own key must be pinned: *known* is as for :func:`ssh_nodes`.
    """
    known = known or read(inventory.known_hosts)
    finder = _route_finder((entry,), inventory, Keyring(passphrase), known)
    try:
        return fetch(entry, seconds=seconds, routes=finder.direct(entry), prefer=known.key_types(entry.name))
    finally:
        finder.close()


def _route_finder(
    entries: Sequence[NodeEntry], inventory: Inventory, keyring: Keyring, known: KnownHosts
) -> RouteFinder:
    """Return the ways to *entries*; the gateways' private keys are opened now, while somebody can be asked."""
    used = {entry.gateway for entry in entries}
    gateways = [entry for entry in inventory.gateways if entry.name in used]
    return RouteFinder([Gateway(entry, keyring.identity(entry.identity), known) for entry in gateways])
