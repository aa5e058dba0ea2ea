"""Fetch a node's host key, so that it can be compared with the pinned keys and then pinned."""

from __future__ import annotations

import socket
from collections.abc import Sequence

from paramiko import Channel, Transport

from pvefleet.core.inventory import Endpoint, GatewayEntry, NodeEntry
from pvefleet.transport.addresses import direct_addresses
from pvefleet.transport.ssh.connection import prefer_key_types
from pvefleet.transport.ssh.dial import Deadline, LoginProgress, close_stream, set_tcp_options
from pvefleet.transport.ssh.failures import LoginStage
from pvefleet.transport.ssh.known_hosts import HostKey
from pvefleet.transport.ssh.route_race import Route, race_routes


def fetch_host_key(
    entry: NodeEntry | GatewayEntry, *, seconds: float = 7.0, routes: tuple[Route, ...] = (), prefer: Sequence[str] = ()
) -> HostKey:
    """Return the host key that :func:`find_host_key_and_route` finds."""
    return find_host_key_and_route(entry, seconds=seconds, routes=routes, prefer=prefer)[0]


def find_host_key_and_route(
    entry: NodeEntry | GatewayEntry, *, seconds: float = 7.0, routes: tuple[Route, ...] = (), prefer: Sequence[str] = ()
) -> tuple[HostKey, str]:
    """Request the host key from the sshd of *entry*. Return the key and the label of the route used.

    Only the banner and the key exchange are sent. The key is not verified; only the operator can do that.

    Args:
        seconds: the timeout for all addresses together.
        routes: the routes to a node behind a gateway. If empty, the node's own addresses are used.
        prefer: the types of the pinned keys. They are requested first, because a server presents only one of its keys.
    """
    addresses = direct_addresses(entry) if isinstance(entry, NodeEntry) else (entry.endpoint,)
    candidates = routes or tuple(Route(address, str(address)) for address in addresses)
    deadline = Deadline.after(seconds)

    def work(stream: socket.socket | Channel, _endpoint: Endpoint, progress: LoginProgress) -> HostKey:
        progress.stage = LoginStage.GREETING
        set_tcp_options(stream)
        transport = Transport(stream)
        progress.transport = transport
        prefer_key_types(transport, prefer)
        transport.banner_timeout = transport.handshake_timeout = deadline.remaining
        try:
            transport.start_client(timeout=deadline.remaining)
            key = transport.get_remote_server_key()
        finally:
            close_stream(stream)
            transport.close()
        return HostKey(entry.name, key.get_name(), key.get_base64())

    return race_routes(entry.name, candidates, work, deadline)
