"""Trusting a node's host key: fetch what it shows, compare with what is pinned, pin it."""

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
    """Ask the sshd of *entry* for its host key; return that, and the label of the way to it.

    Nothing is sent but the greeting and the key exchange.

    Whether it is the right one, only the operator can tell.

    Args:
        seconds: how long all of its addresses together may take.
        routes: ways to it, where it stands behind a gateway; its own addresses if empty.
        prefer: the types of its pinned keys. A server has several keys and shows one, so these are asked for first.
    """
    addresses = outer_addresses(entry) if isinstance(entry, NodeEntry) else (entry.endpoint,)
    ways = routes or tuple(Route(address, str(address)) for address in addresses)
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

    return race(entry.name, ways, work, deadline)
