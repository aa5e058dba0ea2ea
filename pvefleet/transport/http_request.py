"""Send one HTTP request with urllib3: on its own connection, without a proxy, a retry or a redirect.

This uses urllib3's connections, not its pools. A pool's timeout applies to each read, so a server that sends one byte
at a time holds the caller indefinitely. A pool also does not report whether a failed request was sent.

Importing urllib3 is slow, so import this module only where a request is made.
"""

from __future__ import annotations

import base64
import http.client
import json
import logging
import socket
import ssl
import threading
import time
from collections.abc import Iterator, Mapping
from concurrent.futures import Future
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import urllib3
from urllib3.connection import HTTPConnection, HTTPSConnection

from pvefleet.core.inventory import Endpoint
from pvefleet.core.release import VERSION

_NAME_MISMATCH = (62, 64)
"""OpenSSL's verification errors whose text contains the host name or address."""
_FAILURES = (OSError, ValueError, http.client.HTTPException, urllib3.exceptions.HTTPError)

# The warning about a malformed response header quotes the URL, which may be a secret.
logging.getLogger("urllib3.connection").setLevel(logging.ERROR)


class HttpError(Exception):
    """A request that got no complete response. The text quotes no URL, host name, header or response.

    Attributes:
        reason: the cause alone. It may contain the host name.
        was_sent: the server may have received the request.
    """

    def __init__(self, text: str, reason: str = "") -> None:
        super().__init__(text)
        self.reason = reason or text
        self.was_sent = False


class HttpTimeout(HttpError):
    """The request did not finish in time."""


class UntrustedCertificate(HttpError):
    """The server's certificate failed verification."""


class TlsFailure(HttpError):
    """TLS failed for a reason other than the certificate."""


@dataclass(frozen=True, slots=True)
class Server:
    """A server, and how to verify it. Nothing is sent before its certificate has been verified.

    Attributes:
        tls: the result of :func:`tls_context`; None for plain HTTP.
        fingerprint: the certificate's SHA-256 in hexadecimal. It replaces the checks of the CA and the host name.
    """

    endpoint: Endpoint
    tls: ssl.SSLContext | None
    fingerprint: str = ""


@dataclass(frozen=True, slots=True)
class Response:
    """A response's status, ``Location`` header and body."""

    status: int
    location: str
    body: bytes


def tls_context(*, ca_file: Path | None = None, ca_pem: str = "") -> ssl.SSLContext:
    """Return a context that trusts the given CA, or else the system's CAs. Raise OSError if the CA cannot be loaded."""
    context = ssl.create_default_context(cafile=ca_file, cadata=ca_pem or None)
    # Python 3.13 enables this flag, which rejects many private CAs that curl accepts.
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    return context


def basic_authorization(user: str, password: str) -> str:
    """Return the value of an ``Authorization`` header. It is UTF-8, whereas ``urllib3.make_headers`` uses Latin-1."""
    return f"Basic {base64.b64encode(f'{user}:{password}'.encode()).decode()}"


def request(
    server: Server,
    path: str,
    document: Mapping[str, Any] | None,
    *,
    headers: Mapping[str, str],
    timeout: float,
    max_bytes: int,
) -> Response:
    """POST *document* as JSON, or send a GET if it is None. Raise HttpError if there is no response.

    Args:
        timeout: seconds from name resolution to the last byte.
        max_bytes: the rest of the response's body is not read.
    """
    all_headers = urllib3.HTTPHeaderDict({"User-Agent": f"pvefleet/{VERSION}"})
    method, body = "GET", None
    if document is not None:
        method, body = "POST", json.dumps(document).encode()
        all_headers["Content-Type"] = "application/json"
    all_headers.update(headers)
    was_sent = False
    try:
        with _connected(server, timeout) as connection:
            was_sent = True
            connection.request(method, path, body, all_headers, preload_content=False, decode_content=False)
            with closing(connection.getresponse()) as response:
                return Response(response.status, response.headers.get("Location", ""), response.read(max_bytes))
    except _FAILURES as error:
        failure = _translate(error, timeout)
        failure.was_sent = was_sent
        raise failure from error


@contextmanager
def _connected(server: Server, timeout: float) -> Iterator[HTTPConnection]:
    """Yield a verified connection. After *timeout* seconds in all, interrupt its use and raise TimeoutError."""
    deadline = time.monotonic() + timeout
    connection = _new_connection(server, timeout)
    connected: Future[socket.socket] = Future()
    # Name resolution cannot be interrupted. The thread only connects, so it sends no request after the timeout.
    threading.Thread(target=_connect, args=(connection, connected), name="http-connect", daemon=True).start()
    try:
        connected_socket = connected.result(timeout)
        alarm = threading.Timer(deadline - time.monotonic(), _shut_down, (connected_socket,))
        alarm.daemon = True
        alarm.start()
        try:
            yield connection
        finally:
            alarm.cancel()
            # A response that the alarm has cut off can look complete.
            if time.monotonic() >= deadline:
                raise TimeoutError
    finally:
        connected.add_done_callback(lambda _: connection.close())


def _new_connection(server: Server, timeout: float) -> HTTPConnection:
    host, port = server.endpoint.host, server.endpoint.port
    if server.tls is None:
        return HTTPConnection(host, port, timeout=timeout)
    if server.fingerprint:
        server.tls.check_hostname = False
        server.tls.verify_mode = ssl.CERT_NONE
    pin = server.fingerprint or None
    return HTTPSConnection(host, port, timeout=timeout, ssl_context=server.tls, assert_fingerprint=pin)


def _connect(connection: HTTPConnection, connected: Future[socket.socket]) -> None:
    try:
        connection.connect()
    except Exception as error:
        connected.set_exception(error)
    else:
        connected.set_result(connection.sock)


def _shut_down(connected_socket: socket.socket) -> None:
    """Wake the thread that uses the socket. ``SSLSocket.shutdown`` would also switch the encryption off."""
    with suppress(OSError):
        socket.socket.shutdown(connected_socket, socket.SHUT_RDWR)


def _translate(error: BaseException, timeout: float) -> HttpError:
    """Describe *error* without its own text, which may quote the URL or the response."""
    if isinstance(error, urllib3.exceptions.HTTPError):
        error = error.__cause__ or error
    match error:
        case TimeoutError():
            return HttpTimeout(f"no response within {timeout:g} s", "timed out")
        case urllib3.exceptions.SSLError():
            return UntrustedCertificate("TLS certificate does not have the pinned fingerprint", str(error))
        case ssl.SSLCertVerificationError(verify_code=code, verify_message=reason) if code in _NAME_MISMATCH:
            return UntrustedCertificate("TLS certificate is not valid for the host name in the URL", reason)
        case ssl.SSLCertVerificationError(verify_message=reason):
            return UntrustedCertificate(f"TLS certificate verification failed: {reason}", reason)
        case ssl.SSLError():
            reason = getattr(error, "reason", None) or "connection closed"
            return TlsFailure(f"TLS handshake failed: {reason}", reason)
        case socket.gaierror():
            return HttpError(f"cannot resolve the host name: {error.strerror}")
        case http.client.RemoteDisconnected():
            return HttpError("the receiver closed the connection without a response", "connection closed")
        case OSError():
            reason = error.strerror or type(error).__name__
            return HttpError(f"connection failed: {reason}", reason)
        case ValueError() | http.client.InvalidURL():
            return HttpError("the URL or a header is invalid")
    return HttpError("the response is not valid HTTP")
