"""Routes that the nodes of one command share: gateways, which are opened once, and routes through peer nodes."""

from __future__ import annotations

import threading
from collections.abc import Callable, Sequence
from concurrent.futures import Future

from paramiko import Transport

from pvefleet.core.inventory import GatewayEntry, NodeEntry
from pvefleet.transport.addresses import addresses_from_peers, direct_addresses
from pvefleet.transport.ssh.connection import ConnectionDroppedError, NodeConnection
from pvefleet.transport.ssh.dial import Deadline
from pvefleet.transport.ssh.identity import Identity, KeyFileError
from pvefleet.transport.ssh.jump_nodes import MAX_DETOURS, MAX_JUMP_NODES, JumpNodes, start_connecting
from pvefleet.transport.ssh.known_hosts import KnownHosts
from pvefleet.transport.ssh.route_race import Route, log_in

_MAX_GATEWAY_LOGINS = 8
"""Maximum concurrent logins through one gateway. sshd starts to drop connections at 10 (MaxStartups)."""

_GATEWAY_TIMEOUT_SHARE = 0.9
"""The gateway's share of a node's connection timeout, so that its failure is reported before the node times out."""


class Gateway:
    """A jump host. It is connected when the first node behind it is needed, and that connection is then shared."""

    def __init__(self, entry: GatewayEntry, identity: Identity | KeyFileError, known: KnownHosts) -> None:
        self.name = entry.name
        self.slots = threading.BoundedSemaphore(_MAX_GATEWAY_LOGINS)
        self._entry = entry
        self._identity = identity
        self._known = known
        self._lock = threading.Lock()
        self._opening: Future[NodeConnection] | None = None

    def transport(self, deadline: Deadline) -> Transport:
        """Return the open connection. Callers that arrive while it is being opened wait and share the result.

        A waiting caller gets a TimeoutError when *deadline* has passed.
        """
        with self._lock:
            opening = self._opening
            must_open = opening is None or (opening.done() and not _is_connected(opening))
            if opening is None or must_open:
                opening = self._opening = Future()
        if must_open:
            try:
                opening.set_result(self._log_in(Deadline.after(deadline.remaining * _GATEWAY_TIMEOUT_SHARE)))
            except Exception as error:
                opening.set_exception(error)
        transport: Transport = opening.result(deadline.remaining + 0.1).transport
        return transport

    def close(self) -> None:
        """Close the connection. This may be called twice."""
        with self._lock:
            opening, self._opening = self._opening, None
        if opening is not None and opening.done() and opening.exception() is None:
            opening.result().close()

    def _log_in(self, deadline: Deadline) -> NodeConnection:
        routes = (Route(self._entry.endpoint, str(self._entry.endpoint)),)
        return log_in(self._entry, self._identity, self._known, routes, deadline, channel_seconds=deadline.remaining)[0]


class RouteFinder(JumpNodes[NodeConnection]):
    """Provides the routes to all nodes of one command."""

    def __init__(self, gateways: Sequence[Gateway]) -> None:
        super().__init__()
        self._gateways = {gateway.name: gateway for gateway in gateways}

    def direct(self, entry: NodeEntry) -> tuple[Route, ...]:
        """Return the routes to the addresses of *entry*, through its gateway if it has one."""
        addresses = direct_addresses(entry)
        if not entry.gateway:
            return tuple(Route(address, str(address)) for address in addresses)
        gateway = self._gateways[entry.gateway]
        return tuple(
            Route(address, f"{address} via {gateway.name}", gateway.transport, lambda: gateway.slots)
            for address in addresses
        )

    def detours(self, entry: NodeEntry) -> tuple[Route, ...] | None:
        """Return routes to *entry* through connected nodes of its cluster.

        Return an empty tuple while a possible jump node is still connecting, and None if no node can serve as one.
        """
        peers = self._peers_of(entry)
        usable = [(peer.name, connection) for peer in peers if (connection := peer.open_connection) is not None]
        if usable:
            routes = [
                Route(address, f"{address} via {name}", _through(connection))
                for address in addresses_from_peers(entry)
                for name, connection in usable[:MAX_JUMP_NODES]
            ]
            return tuple(routes[:MAX_DETOURS])
        return () if start_connecting(peers) else None

    def close(self) -> None:
        """Close the connections to the gateways."""
        for gateway in self._gateways.values():
            gateway.close()

    def _close_jump_hosts(self) -> None:
        super()._close_jump_hosts()
        self.close()


def _is_connected(opening: Future[NodeConnection]) -> bool:
    return opening.exception() is None and opening.result().is_connected


def _through(connection: NodeConnection) -> Callable[[Deadline], Transport]:
    def transport(_deadline: Deadline) -> Transport:
        if not connection.is_connected:
            raise ConnectionDroppedError("the connection was lost")
        open_transport: Transport = connection.transport
        return open_transport

    return transport
