"""Routes that the nodes of one command share: gateways, which are opened once, and routes through peer nodes."""

from __future__ import annotations

import threading
from collections.abc import Callable, Sequence
from concurrent.futures import Future
from typing import Protocol

from paramiko import Transport

from pvefleet.core.inventory import GatewayEntry, NodeEntry
from pvefleet.fleet.addresses import addresses_from_peers, direct_addresses
from pvefleet.fleet.ssh.connection import ConnectionDroppedError, NodeConnection
from pvefleet.fleet.ssh.dial import Deadline
from pvefleet.fleet.ssh.identity import Identity, KeyFileError
from pvefleet.fleet.ssh.known_hosts import KnownHosts
from pvefleet.fleet.ssh.route_race import Route, log_in

_MAX_GATEWAY_LOGINS = 8
"""Maximum concurrent logins through one gateway. sshd starts to drop connections at 10 (MaxStartups)."""

_GATEWAY_TIMEOUT_SHARE = 0.9
"""The gateway's share of a node's connection timeout, so that its failure is reported before the node times out."""

_MAX_JUMP_NODES = 2
_MAX_DETOURS = 4
_MAX_PEERS_TO_CONNECT = 3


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


class JumpNode(Protocol):
    """A node through which the other nodes of its cluster can be reached."""

    name: str
    entry: NodeEntry
    connecting: bool

    @property
    def open_connection(self) -> NodeConnection | None: ...

    @property
    def untried(self) -> bool: ...

    def connect_in_background(self) -> None: ...

    def close(self) -> None: ...


class RouteFinder:
    """Provides the routes to all nodes of one command."""

    def __init__(self, gateways: Sequence[Gateway]) -> None:
        self._gateways = {gateway.name: gateway for gateway in gateways}
        self._jump_only: tuple[JumpNode, ...] = ()
        self._peers: tuple[JumpNode, ...] = ()
        self._in_use: set[str] = set()

    def set_jump_nodes(self, nodes: tuple[JumpNode, ...], jump_only: tuple[JumpNode, ...]) -> None:
        """Allow routes through *nodes* and through *jump_only*, which serve only as jump hosts."""
        self._jump_only = jump_only
        self._peers = (*nodes, *jump_only)
        self._in_use = {node.name for node in nodes}

    def release(self, node: JumpNode) -> None:
        """Record that *node* is closed. After the last node, close the jump nodes and gateways."""
        self._in_use.discard(node.name)
        if not self._in_use and node not in self._jump_only:
            for jump_node in self._jump_only:
                jump_node.close()
            self.close()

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
        peers = [peer for peer in self._peers if peer.entry.cluster == entry.cluster and peer.name != entry.name]
        usable = [(peer.name, connection) for peer in peers if (connection := peer.open_connection) is not None]
        if usable:
            routes = [
                Route(address, f"{address} via {name}", _through(connection))
                for address in addresses_from_peers(entry)
                for name, connection in usable[:_MAX_JUMP_NODES]
            ]
            return tuple(routes[:_MAX_DETOURS])
        if any(peer.connecting for peer in peers):
            return ()
        untried = [peer for peer in peers if peer.untried][:_MAX_PEERS_TO_CONNECT]
        for peer in untried:
            peer.connect_in_background()
        return () if untried else None

    def close(self) -> None:
        """Close the connections to the gateways."""
        for gateway in self._gateways.values():
            gateway.close()


def _is_connected(opening: Future[NodeConnection]) -> bool:
    return opening.exception() is None and opening.result().is_connected


def _through(connection: NodeConnection) -> Callable[[Deadline], Transport]:
    def transport(_deadline: Deadline) -> Transport:
        if not connection.is_connected:
            raise ConnectionDroppedError("the connection was lost")
        open_transport: Transport = connection.transport
        return open_transport

    return transport
