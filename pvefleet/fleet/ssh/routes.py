"""What the nodes of one command share: gateways opened once, and the ways to a node that lead through another one."""

from __future__ import annotations

import threading
from collections.abc import Callable, Sequence
from concurrent.futures import Future
from typing import TYPE_CHECKING

from paramiko import Transport

from pvefleet.core.inventory import GatewayEntry, NodeEntry
from pvefleet.fleet.addresses import inner_addresses, outer_addresses
from pvefleet.fleet.ssh.connection import ConnectionDroppedError, NodeConnection
from pvefleet.fleet.ssh.dial import Deadline
from pvefleet.fleet.ssh.identity import Identity, KeyFileError
from pvefleet.fleet.ssh.known_hosts import KnownHosts
from pvefleet.fleet.ssh.reach import Route, log_in

if TYPE_CHECKING:
    from pvefleet.fleet.ssh.node import SshNode

_GATEWAY_PLACES = 8
"""Logins at the same time through one gateway; sshd starts to turn connections away at 10 (MaxStartups)."""

_SHARE = 0.9
"""Of the time a node has to be reached, its gateway gets this much: then its failure is told, and not overtaken."""

_PEERS_USED = 2
_DETOURS = 4
_PEERS_WOKEN = 3


class Gateway:
    """One jump host: logged in to once, when the first node behind it is wanted, and shared from then on."""

    def __init__(self, entry: GatewayEntry, identity: Identity | KeyFileError, known: KnownHosts) -> None:
        self.name = entry.name
        self.places = threading.BoundedSemaphore(_GATEWAY_PLACES)
        self._entry = entry
        self._identity = identity
        self._known = known
        self._lock = threading.Lock()
        self._opening: Future[NodeConnection] | None = None

    def transport(self, deadline: Deadline) -> Transport:
        """Return the open connection; who comes while it is being opened waits for it and shares the outcome.

        That wait is a TimeoutError when *deadline* has passed.
        """
        with self._lock:
            opening = self._opening
            mine = opening is None or (opening.done() and not _stands(opening))
            if opening is None or mine:
                opening = self._opening = Future()
        if mine:
            try:
                opening.set_result(self._log_in(Deadline.after(deadline.left * _SHARE)))
            except Exception as error:
                opening.set_exception(error)
        transport: Transport = opening.result(deadline.left + 0.1).transport
        return transport

    def close(self) -> None:
        """Hang up. May be called twice."""
        with self._lock:
            opening, self._opening = self._opening, None
        if opening is not None and opening.done() and opening.exception() is None:
            opening.result().close()

    def _log_in(self, deadline: Deadline) -> NodeConnection:
        routes = (Route(self._entry.endpoint, str(self._entry.endpoint)),)
        return log_in(self._entry, self._identity, self._known, routes, deadline, channel_seconds=deadline.left)[0]


class RouteFinder:
    """All ways to all nodes of one command."""

    def __init__(self, gateways: Sequence[Gateway]) -> None:
        self._gateways = {gateway.name: gateway for gateway in gateways}
        self._stones: tuple[SshNode, ...] = ()
        self._peers: tuple[SshNode, ...] = ()
        self._in_use: set[str] = set()

    def lead_past(self, nodes: tuple[SshNode, ...], stones: tuple[SshNode, ...]) -> None:
        """Let ways lead through *nodes*, and through *stones*, which are there for nothing else."""
        self._stones = stones
        self._peers = (*nodes, *stones)
        self._in_use = {node.name for node in nodes}

    def leave(self, node: SshNode) -> None:
        """Take note that a node is closed; after the last one, close the stepping stones and gateways."""
        self._in_use.discard(node.name)
        if not self._in_use and node not in self._stones:
            for stone in self._stones:
                stone.close()
            self.close()

    def direct(self, entry: NodeEntry) -> tuple[Route, ...]:
        """Return the ways to *entry* from here, or through its gateway if it has one."""
        addresses = outer_addresses(entry)
        if not entry.gateway:
            return tuple(Route(address, str(address)) for address in addresses)
        gateway = self._gateways[entry.gateway]
        return tuple(
            Route(address, f"{address} via {gateway.name}", gateway.transport, lambda: gateway.places)
            for address in addresses
        )

    def detours(self, entry: NodeEntry) -> tuple[Route, ...] | None:
        """Return ways to *entry* through nodes of its cluster that are connected.

        Nothing, while a node that might serve is still being reached; None if none will.
        """
        peers = [peer for peer in self._peers if peer.entry.cluster == entry.cluster and peer.name != entry.name]
        usable = [(peer.name, connection) for peer in peers if (connection := peer.standing) is not None]
        if usable:
            ways = [
                Route(address, f"{address} via {name}", _through(connection))
                for address in inner_addresses(entry)
                for name, connection in usable[:_PEERS_USED]
            ]
            return tuple(ways[:_DETOURS])
        if any(peer.coming for peer in peers):
            return ()
        woken = [peer for peer in peers if peer.untried][:_PEERS_WOKEN]
        for peer in woken:
            peer.wake()
        return () if woken else None

    def close(self) -> None:
        """Hang up on the gateways."""
        for gateway in self._gateways.values():
            gateway.close()


def _stands(opening: Future[NodeConnection]) -> bool:
    return opening.exception() is None and opening.result().is_connected


def _through(connection: NodeConnection) -> Callable[[Deadline], Transport]:
    def transport(_deadline: Deadline) -> Transport:
        if not connection.is_connected:
            raise ConnectionDroppedError("the connection was lost")
        open_transport: Transport = connection.transport
        return open_transport

    return transport
