"""Test the TCP forwarder that leads into the lab, without a lab: the client must see what the inner server does."""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Iterator

import pytest

from lab.forward import MAX_CONNECTIONS, Forwarder, Route, _Side

pytestmark = pytest.mark.clocked


@pytest.fixture
def inner_listener() -> Iterator[socket.socket]:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        listener.settimeout(5)
        yield listener


def forward_to(port: int) -> tuple[Forwarder, Route]:
    route = Route("pve01", 0, "127.0.0.1", socket.create_server(("127.0.0.1", 0)), port=port)
    forwarder = Forwarder([route])
    forwarder.start()
    return forwarder, route


def connect(route: Route) -> socket.socket:
    return socket.create_connection(route.listener.getsockname(), timeout=5)


@pytest.fixture
def forwarding(inner_listener: socket.socket) -> Iterator[tuple[Forwarder, Route]]:
    forwarder, route = forward_to(inner_listener.getsockname()[1])
    yield forwarder, route
    forwarder.stop()


def receives_nothing(connection: socket.socket) -> bool:
    connection.settimeout(0.3)
    try:
        connection.recv(1)
    except TimeoutError:
        return True
    finally:
        connection.settimeout(5)
    return False


def test_forwarder_relays_data_and_end_of_file_in_both_directions(
    inner_listener: socket.socket, forwarding: tuple[Forwarder, Route]
) -> None:
    with connect(forwarding[1]) as client:
        server, _ = inner_listener.accept()
        with server:
            client.sendall(b"up")
            assert server.recv(10) == b"up"
            client.shutdown(socket.SHUT_WR)
            assert server.recv(10) == b""
            server.sendall(b"down")
        assert client.recv(10) == b"down"
        assert client.recv(10) == b""


def test_forwarder_relays_a_large_transfer_without_losing_bytes(
    inner_listener: socket.socket, forwarding: tuple[Forwarder, Route]
) -> None:
    with connect(forwarding[1]) as client:
        server, _ = inner_listener.accept()
        with server:
            client.sendall(b"?" * 3_000_000)
            client.shutdown(socket.SHUT_WR)
            received = sum(iter(lambda: len(server.recv(65536)), 0))
        assert received == 3_000_000


def test_forwarder_resets_the_client_when_the_inner_connection_is_refused() -> None:
    with socket.create_server(("127.0.0.1", 0)) as closed:
        port = closed.getsockname()[1]
    forwarder, route = forward_to(port)

    # The reset may arrive before connect() returns.
    with pytest.raises(ConnectionResetError), connect(route) as client:
        client.recv(1)
    forwarder.stop()


def test_forwarder_resets_the_client_when_the_inner_connection_is_reset(
    inner_listener: socket.socket, forwarding: tuple[Forwarder, Route]
) -> None:
    with connect(forwarding[1]) as client:
        server, _ = inner_listener.accept()
        client.sendall(b"unread")
        server.recv(1)
        server.close()
        with pytest.raises(ConnectionResetError):
            client.recv(1)


def test_forwarder_holds_data_in_both_directions_until_a_cut_link_heals(
    inner_listener: socket.socket, forwarding: tuple[Forwarder, Route]
) -> None:
    forwarder, route = forwarding
    with connect(route) as client:
        server, _ = inner_listener.accept()
        with server:
            forwarder.set_cut("pve01", (0,), True)
            client.sendall(b"up")
            server.sendall(b"down")
            assert receives_nothing(client)
            assert receives_nothing(server)
            forwarder.set_cut("pve01", (0,), False)
            assert server.recv(10) == b"up"
            assert client.recv(10) == b"down"


def test_forwarder_holds_early_data_when_the_link_is_cut_while_connecting(
    monkeypatch: pytest.MonkeyPatch, inner_listener: socket.socket, forwarding: tuple[Forwarder, Route]
) -> None:
    """The inner server accepts the connection before the forwarder is notified that it is established."""
    forwarder, route = forwarding
    original_connection_made = _Side.connection_made

    def cut_right_before(side: _Side, transport: asyncio.BaseTransport) -> None:
        route.cut = side is side.relay.inner
        original_connection_made(side, transport)

    monkeypatch.setattr(_Side, "connection_made", cut_right_before)
    with connect(route) as client:
        client.sendall(b"up")
        server, _ = inner_listener.accept()
        with server:
            assert receives_nothing(server)
            forwarder.set_cut("pve01", (0,), False)
            assert server.recv(10) == b"up"


def test_forwarder_completes_a_connection_opened_during_a_cut_once_the_link_heals(
    inner_listener: socket.socket, forwarding: tuple[Forwarder, Route]
) -> None:
    forwarder, route = forwarding
    forwarder.set_cut("pve01", (0,), True)
    with connect(route) as client:
        client.sendall(b"early")
        assert receives_nothing(client)
        forwarder.set_cut("pve01", (0,), False)
        server, _ = inner_listener.accept()
        with server:
            assert server.recv(10) == b"early"


def test_forwarder_resets_the_oldest_held_connection_when_its_limit_is_exceeded(
    forwarding: tuple[Forwarder, Route],
) -> None:
    forwarder, route = forwarding
    forwarder.set_cut("pve01", (0,), True)
    first = connect(route)
    others = [connect(route) for _ in range(MAX_CONNECTIONS)]

    with pytest.raises(ConnectionResetError):
        first.recv(1)
    assert receives_nothing(others[0])
    assert receives_nothing(others[-1])
    assert len(route.relays) == MAX_CONNECTIONS
    for client in (first, *others):
        client.close()
