"""Fetch a node's host key, so that it can be compared with the pinned keys and then pinned."""

from __future__ import annotations

import socket
from collections.abc import Sequence

from paramiko import Channel, Transport

from pvefleet.core.inventory import Endpoint, GatewayEntry, NodeEntry
from pvefleet.fleet.addresses import outer_addresses
from pvefleet.fleet.ssh.connection import prefer_key_types
from pvefleet.fleet.ssh.dial import Deadline, Progress, hang_up, tune
from pvefleet.fleet.ssh.failures import Stage
from pvefleet.fleet.ssh.known_hosts import HostKey, HostKeysError, append, known, read
from pvefleet.fleet.ssh.reach import Route, race

__all__ = ["HostKey", "HostKeysError", "append", "fetch", "known", "read", "seek"]


def fetch(
    entry: NodeEntry | GatewayEntry, *, seconds: float = 7.0, routes: tuple[Route, ...] = (), prefer: Sequence[str] = ()
) -> HostKey:
    """Return the host key that :func:`seek` finds."""
    return seek(entry, seconds=seconds, routes=routes, prefer=prefer)[0]


def seek(
    entry: NodeEntry | GatewayEntry, *, seconds: float = 7.0, routes: tuple[Route, ...] = (), prefer: Sequence[str] = ()
) -> tuple[HostKey, str]:
    """Request the host key from the sshd of *entry*. Return the key and the label of the route used.

    Only the banner and the key exchange are sent. The key is not verified; only the operator can do that.

    Args:
        seconds: the timeout for all addresses together.
        routes: the routes to a node behind a gateway. If empty, the node's own addresses are used.
        prefer: the types of the pinned keys. They are requested first, because a server presents only one of its keys.
    """
    addresses = outer_addresses(entry) if isinstance(entry, NodeEntry) else (entry.endpoint,)
    candidates = routes or tuple(Route(address, str(address)) for address in addresses)
    deadline = Deadline.after(seconds)

    def work(stream: socket.socket | Channel, _endpoint: Endpoint, progress: Progress) -> HostKey:
        progress.stage = Stage.GREETING
        tune(stream)
        transport = Transport(stream)
        progress.transport = transport
        prefer_key_types(transport, prefer)
        transport.banner_timeout = transport.handshake_timeout = deadline.left
        try:
            transport.start_client(timeout=deadline.left)
            key = transport.get_remote_server_key()
        finally:
            hang_up(stream)
            transport.close()
        return HostKey(entry.name, key.get_name(), key.get_base64())

    return race(entry.name, candidates, work, deadline)
