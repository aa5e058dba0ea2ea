"""Find a working route to a node, for a program that opens its own connection."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from pathlib import Path

from pvefleet.core.inventory import Inventory, NodeEntry
from pvefleet.core.node import close_all
from pvefleet.transport.ssh.connect import ssh_nodes
from pvefleet.transport.ssh.hostkeys import find_host_key_and_route
from pvefleet.transport.ssh.identity import Keyring
from pvefleet.transport.ssh.openssh import Hop, hops_to

_SECONDS = 5.0


def find_working_route(
    entry: NodeEntry,
    inventory: Inventory,
    *,
    peers: Sequence[NodeEntry],
    passphrase: Callable[[Path], str | None],
    seconds: float,
) -> tuple[Hop, ...]:
    """Log in to *entry* as for any command, through *peers* if necessary, and return the hops of the route used.

    If the program will prompt for the key's passphrase, avoid a second prompt: return the route on which the node
    presents its host key within *seconds*, without logging in.

    Raises:
        NodeError: no route works, or the login is rejected.
    """
    if entry.direct and not entry.gateway and _needs_passphrase(entry.identity):
        vias = {entry.name: find_host_key_and_route(entry, seconds=seconds)[1]}
    else:
        others = tuple(peer for peer in peers if peer.name != entry.name)
        nodes = ssh_nodes((entry, *others), inventory, passphrase=passphrase, sudo=False)
        try:
            nodes[0].run(("true",), timeout=_SECONDS)
            vias = {node.name: node.via for node in nodes}
        finally:
            close_all(nodes)
    return hops_to(entry.name, inventory, vias)


def _needs_passphrase(identity: Path | None) -> bool:
    """Check whether the private key needs a passphrase and is not loaded in ssh-agent."""
    prompted_for: list[Path] = []
    Keyring(prompted_for.append).identity(identity)
    return bool(prompted_for)
