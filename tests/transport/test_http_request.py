"""One HTTP request: its overall timeout, its size limit, and that it reveals no secret."""

from __future__ import annotations

import logging
import socket
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Any

import pytest

from pvefleet.core.inventory import Endpoint
from pvefleet.transport.http_request import HttpError, HttpTimeout, Response, Server, basic_authorization, request
from tests.support.waiting import HANG_TIMEOUT_SECONDS

pytestmark = pytest.mark.clocked


@contextmanager
def serve(answer: bytes, *, dripped: bytes = b"") -> Iterator[Server]:
    """Answer one request with *answer*, and then with *dripped*, one byte at a time."""
    ended = threading.Event()

    def respond() -> None:
        with suppress(OSError), listener.accept()[0] as client:
            client.recv(65536)
            client.sendall(answer)
            for byte in dripped:
                client.sendall(bytes([byte]))
                ended.wait(0.05)

    with socket.create_server(("127.0.0.1", 0)) as listener:
        listener.settimeout(HANG_TIMEOUT_SECONDS)
        thread = threading.Thread(target=respond)
        thread.start()
        try:
            yield Server(Endpoint(*listener.getsockname()), None)
        finally:
            ended.set()
            thread.join()


def get(server: Server, *, timeout: float = HANG_TIMEOUT_SECONDS, max_bytes: int = 10**6) -> Response:
    return request(server, "/hunter2", None, headers={}, timeout=timeout, max_bytes=max_bytes)


@pytest.mark.parametrize(
    "answer",
    [
        b"HTTP/1.1 200 OK\r\nPadding: ",
        b"HTTP/1.1 200 OK\r\nContent-Length: 9000\r\n\r\n",
        b"HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n",
    ],
)
def test_request_times_out_while_the_headers_or_the_body_arrive_slowly(answer: bytes) -> None:
    with serve(answer, dripped=b"x" * 9000) as server, pytest.raises(HttpTimeout) as caught:
        get(server, timeout=0.5)

    assert caught.value.was_sent


def test_request_is_not_sent_if_name_resolution_ends_after_the_timeout(monkeypatch: pytest.MonkeyPatch) -> None:
    timed_out, resolve = threading.Event(), socket.getaddrinfo

    def resolve_slowly(*arguments: Any) -> Any:
        timed_out.wait(HANG_TIMEOUT_SECONDS)
        return resolve(*arguments)

    with socket.create_server(("127.0.0.1", 0)) as listener:
        listener.settimeout(HANG_TIMEOUT_SECONDS)
        monkeypatch.setattr(socket, "getaddrinfo", resolve_slowly)
        with pytest.raises(HttpTimeout) as caught:
            get(Server(Endpoint(*listener.getsockname()), None), timeout=0.2)
        timed_out.set()

        with listener.accept()[0] as client:
            assert (caught.value.was_sent, client.recv(1)) == (False, b"")


@pytest.mark.parametrize("max_bytes", [0, 3])
def test_request_does_not_wait_for_the_body_beyond_the_limit(max_bytes: int) -> None:
    with serve(b"HTTP/1.1 200 OK\r\nContent-Length: 9003\r\n\r\nxxx", dripped=b"x" * 9000) as server:
        assert get(server, max_bytes=max_bytes) == Response(200, "", b"x" * max_bytes)


def test_response_whose_announced_body_is_missing_is_an_error() -> None:
    with serve(b"HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\n") as server, pytest.raises(HttpError, match="not valid"):
        get(server)


def test_malformed_response_header_does_not_put_the_url_into_the_log(caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.DEBUG)
    with serve(b"HTTP/1.1 204 OK\r\nno colon\r\n\r\n") as server:
        assert get(server).status == 204

    assert "hunter2" not in caplog.text


def test_basic_authorization_encodes_the_password_as_utf8() -> None:
    assert basic_authorization("me", "é€") == "Basic bWU6w6nigqw="
