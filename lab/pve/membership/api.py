"""The API endpoints that a cluster join uses: the root login, the join API version and the addition of a node."""

from __future__ import annotations

import ctypes
import hmac
import json
import secrets
import socket
import ssl
import threading
from collections.abc import Callable
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from typing import Any
from urllib.parse import parse_qsl

from lab.pve import cfs
from lab.pve.cfs import CommandError
from lab.pve.tls_server import HANDSHAKE_SECONDS, TlsServer

from . import conf, member
from .create import AUTHKEY

ROOT = "/api2/json"
JOIN_VERSION = 1
_SHADOW = Path("/etc/shadow")
_MAX_BODY_BYTES = 1 << 16
# crypt() returns its result in a static buffer that all threads share.
_CRYPT_LOCK = threading.Lock()


class ApiError(Exception):
    """An API error with its HTTP status and message."""

    def __init__(self, status: int, message: str) -> None:
        super().__init__(message)
        self.status = status


def is_password_of_root(password: str) -> bool:
    """Check the password against root's hash in the node's /etc/shadow."""
    stored_hash = next(line.split(":")[1] for line in _SHADOW.read_text().splitlines() if line.startswith("root:"))
    crypt = ctypes.CDLL("libcrypt.so.1").crypt
    crypt.restype = ctypes.c_char_p
    with _CRYPT_LOCK:
        computed_hash = crypt(password.encode(), stored_hash.encode())
    return computed_hash is not None and hmac.compare_digest(computed_hash, stored_hash.encode())


class Api:
    """The request router and the tickets that it has issued."""

    def __init__(self) -> None:
        self._tickets: set[str] = set()

    def answer(self, method: str, path: str, form: dict[str, str], cookie: str) -> Any:
        """Handle one request and return the response data.

        Raises:
            ApiError: the endpoint does not exist, or the client is not authenticated.
            CommandError: the requested operation failed.
        """
        if (method, path) == ("POST", "/access/ticket"):
            return self._login(form)
        if cookie.partition("PVEAuthCookie=")[2] not in self._tickets:
            raise ApiError(HTTPStatus.UNAUTHORIZED, "No ticket")
        if (method, path) == ("GET", "/cluster/config/apiversion"):
            return JOIN_VERSION
        head, _, name = path.rpartition("/")
        if (method, head) == ("POST", "/cluster/config/nodes"):
            member.add(name, form)
            return {"corosync_authkey": AUTHKEY.read_bytes().hex(), "corosync_conf": cfs.read_once(conf.FILE)}
        raise ApiError(HTTPStatus.NOT_IMPLEMENTED, f"Method '{method} {path}' not implemented")

    def _login(self, form: dict[str, str]) -> dict[str, str]:
        if form.get("username") != "root@pam" or not is_password_of_root(form.get("password", "")):
            raise ApiError(HTTPStatus.UNAUTHORIZED, "authentication failure")
        ticket = secrets.token_hex(16)
        self._tickets.add(ticket)
        return {"username": "root@pam", "ticket": ticket}


def _handler(api: Api) -> type[BaseHTTPRequestHandler]:
    class Handler(BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"
        timeout = HANDSHAKE_SECONDS

        def do_GET(self) -> None:
            self._reply("GET")

        def do_POST(self) -> None:
            self._reply("POST")

        def _reply(self, method: str) -> None:
            length = min(int(self.headers.get("Content-Length") or 0), _MAX_BODY_BYTES)
            form = dict(parse_qsl(self.rfile.read(length).decode()))
            status, answer = 200, {}
            try:
                path = self.path.removeprefix(ROOT)
                answer = {"data": api.answer(method, path, form, self.headers.get("Cookie", ""))}
            except ApiError as refusal:
                status, answer = refusal.status, {"data": None, "message": str(refusal)}
            except (CommandError, OSError) as error:
                status = HTTPStatus.INTERNAL_SERVER_ERROR
                errors = error.errors if isinstance(error, member.InvalidConfigError) else []
                answer = {"data": None, "message": str(error).partition("\n")[0], "errors": errors}
            body = json.dumps(answer).encode()
            self.send_response(status)
            self.send_header("Content-Type", "application/json;charset=UTF-8")
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

        def log_message(self, *_args: Any) -> None:
            """Suppress the request log. The real pveproxy writes to a separate access log."""

    return Handler


def server(listener: socket.socket, context: Callable[[], ssl.SSLContext]) -> TlsServer:
    """Create the API server on a listening socket, with the TLS context that `context` returns."""
    return TlsServer(listener, context, _handler(Api()))
