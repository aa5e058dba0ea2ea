"""Forward connections from loopback addresses of the workstation to the nodes' sshd.

The listening sockets are opened before the sandbox is entered. This module accepts their connections inside the sandbox
and connects each to a node. If the node refuses the connection, the client gets a reset. If the node does not respond,
the client gets no response either.
"""

from __future__ import annotations

import asyncio
import socket
import struct
import threading
from dataclasses import dataclass, field

from lab.spec import SSH_PORT

_RESET_ON_CLOSE = struct.pack("ii", 1, 0)
_MAX_PENDING_BYTES = 65536
MAX_CONNECTIONS = 64


@dataclass(slots=True, eq=False)
class Route:
    """A listening socket and the node address to which it forwards.

    Attributes:
        node: the node's name.
        link: the number of the link.
        address: the node's address on that link.
        listener: the socket that was opened outside the sandbox.
        port: the destination port on the node.
        cut: whether the route is disconnected. A cut route forwards no data, but keeps its connections open.
        relays: the forwarded connections, oldest first.
    """

    node: str
    link: int
    address: str
    listener: socket.socket
    port: int = SSH_PORT
    cut: bool = False
    relays: list[Relay] = field(default_factory=list)


class Relay:
    """A forwarded connection, which consists of one connection to the client and one to the node."""

    def __init__(self, route: Route) -> None:
        self.route = route
        self.outer = _Side(self)
        self.inner = _Side(self)
        self.outer.other, self.inner.other = self.inner, self.outer
        self._connecting: asyncio.Task[None] | None = None

    def opened(self) -> None:
        """Register a new client. At the limit, reset the oldest connection: clients pile up while a node is down."""
        self.route.relays.append(self)
        if len(self.route.relays) > MAX_CONNECTIONS:
            self.route.relays[0].reset()
        self.update()

    def update(self) -> None:
        """Connect to the node, forward data, or pause, according to the state of the route."""
        if not self.route.cut and self.inner.transport is None and self._connecting is None:
            self._connecting = asyncio.get_running_loop().create_task(self._connect())
        for side in (self.outer, self.inner):
            side.flush_pending()
            side.update_reading()

    async def _connect(self) -> None:
        loop = asyncio.get_running_loop()
        try:
            await loop.create_connection(lambda: self.inner, self.route.address, self.route.port)
        except OSError:
            # The node refused the connection, or the kernel timed out after two minutes without a response.
            self.reset()

    def reset(self) -> None:
        """Close both connections with a TCP reset, which the client sees as a refusal."""
        for side in (self.outer, self.inner):
            side.abort()
        self.forget()

    def forget(self) -> None:
        """Cancel a pending connection attempt, and remove this relay from its route."""
        if self._connecting is not None:
            self._connecting.cancel()
        if self in self.route.relays:
            self.route.relays.remove(self)


class _Side(asyncio.Protocol):
    """One of the two connections of a relay."""

    def __init__(self, relay: Relay) -> None:
        self.relay = relay
        self.other: _Side
        self.transport: asyncio.Transport | None = None
        self._pending = bytearray()
        self._ended = False
        self._full = False

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        assert isinstance(transport, asyncio.Transport)
        self.transport = transport
        sock = transport.get_extra_info("socket")
        for option, value in ((socket.TCP_KEEPIDLE, 120), (socket.TCP_KEEPINTVL, 30), (socket.TCP_KEEPCNT, 6)):
            sock.setsockopt(socket.IPPROTO_TCP, option, value)
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        if self is self.relay.outer:
            self.relay.opened()
        elif self.other.transport is None or self.other.transport.is_closing():
            transport.close()
        else:
            self.relay.update()
        # Up to Python 3.11.2, asyncio starts reading after this method even if reading was paused, so update again.
        asyncio.get_running_loop().call_soon(self.relay.update)

    def flush_pending(self) -> None:
        """Forward the data that the other side received before this side was connected, or while the route was cut."""
        if self.transport is None or self.relay.route.cut:
            return
        if self.other._pending:
            self.transport.write(bytes(self.other._pending))
            self.other._pending.clear()
        if self.other._ended and self.transport.can_write_eof():
            self.transport.write_eof()

    def data_received(self, data: bytes) -> None:
        if self.other.transport is None or self.relay.route.cut:
            # Data can still arrive if reading began, or the connection was made, just before the cut.
            self._pending += data
            self.update_reading()
        else:
            self.other.transport.write(data)

    def eof_received(self) -> bool:
        if self.other.transport is None:
            # The client stopped waiting before the connection to the node was established.
            return False
        self._ended = True
        self.other.flush_pending()
        return True

    def connection_lost(self, error: Exception | None) -> None:
        if error is not None:
            self.relay.reset()
            return
        if self.other.transport is not None:
            self.other.transport.close()
        self.relay.forget()

    def pause_writing(self) -> None:
        self._full = True
        self.other.update_reading()

    def resume_writing(self) -> None:
        self._full = False
        self.other.update_reading()

    def update_reading(self) -> None:
        """Resume reading, or pause it so that incoming data stays in the kernel's buffers."""
        if self.transport is None or self.transport.is_closing():
            return
        waiting = self.relay.route.cut and self.other.transport is not None
        if waiting or self.other._full or len(self._pending) > _MAX_PENDING_BYTES:
            self.transport.pause_reading()
        else:
            self.transport.resume_reading()

    def abort(self) -> None:
        if self.transport is not None and not self.transport.is_closing():
            sock = self.transport.get_extra_info("socket")
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _RESET_ON_CLOSE)
            self.transport.abort()


class Forwarder:
    """Serves all routes in one thread."""

    def __init__(self, routes: list[Route]) -> None:
        self.routes = routes
        self._loop = asyncio.new_event_loop()
        self._servers: list[asyncio.Server] = []
        self._thread = threading.Thread(target=self._loop.run_forever, name="forwarder", daemon=True)

    def start(self) -> None:
        """Start accepting connections."""
        self._thread.start()
        for route in self.routes:
            asyncio.run_coroutine_threadsafe(self._serve(route), self._loop).result(10)

    def stop(self) -> None:
        """Stop accepting connections, and reset all open ones."""
        asyncio.run_coroutine_threadsafe(self._stop(), self._loop).result(10)
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join(10)
        self._loop.close()

    async def _stop(self) -> None:
        for server in self._servers:
            server.close()
        for route in self.routes:
            for relay in list(route.relays):
                relay.reset()
        # Closed transports release their sockets in the next iteration of the event loop.
        await asyncio.sleep(0)

    async def _serve(self, route: Route) -> None:
        self._servers.append(await self._loop.create_server(lambda: Relay(route).outer, sock=route.listener))

    def set_cut(self, node: str, links: tuple[int, ...], cut: bool) -> None:
        """Disconnect or reconnect the routes from the workstation to a node on the given links."""
        asyncio.run_coroutine_threadsafe(self._set_cut(node, links, cut), self._loop).result(10)

    async def _set_cut(self, node: str, links: tuple[int, ...], cut: bool) -> None:
        for route in self.routes:
            if route.node == node and route.link in links:
                route.cut = cut
                for relay in list(route.relays):
                    relay.update()

    def cut_links(self, node: str) -> tuple[int, ...]:
        """Return the links on which a node is disconnected from the workstation."""
        return tuple(route.link for route in self.routes if route.node == node and route.cut)
