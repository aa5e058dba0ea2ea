"""Serve HTTPS on a listening socket that the caller has opened."""

from __future__ import annotations

import socket
import ssl
from collections.abc import Callable
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

HANDSHAKE_SECONDS = 10.0


class TlsServer(ThreadingHTTPServer):
    """An HTTPS server that runs each TLS handshake in its own thread, so that an idle client blocks no other client."""

    daemon_threads = True

    def __init__(
        self, listener: socket.socket, context: Callable[[], ssl.SSLContext], handler: type[BaseHTTPRequestHandler]
    ) -> None:
        """Prepare the server.

        Args:
            listener: the listening socket.
            context: returns the TLS context for each connection. If it raises SSLError, the connection is closed.
            handler: the request handler class.
        """
        super().__init__(listener.getsockname()[:2], handler, bind_and_activate=False)
        self.socket.close()
        self.socket = listener
        self._context = context

    def finish_request(self, request: Any, client_address: Any) -> None:
        """Perform the TLS handshake, then handle the request."""
        request.settimeout(HANDSHAKE_SECONDS)
        with self._context().wrap_socket(request, server_side=True) as secure:
            super().finish_request(secure, client_address)

    def handle_error(self, request: Any, client_address: Any) -> None:
        """Ignore errors, such as a client that disconnects or rejects the certificate."""
