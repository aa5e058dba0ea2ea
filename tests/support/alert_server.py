"""An HTTP server that records requests. It uses only the standard library, so that a lab host can run this file."""

from __future__ import annotations

import json
import sys
import time
from collections.abc import Callable
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any


class AlertServer(ThreadingHTTPServer):
    """The server replies as *response* specifies: an HTTP status, ``trickle``, ``close`` or ``garbage``.

    A PUT request sets *response* to the request body.
    """

    def __init__(self, host: str, record: Callable[[dict[str, Any]], None]) -> None:
        super().__init__((host, 0), _Handler)
        self.record = record
        self.response = "200"

    def server_bind(self) -> None:
        """Skip the reverse name lookup, which can be slow."""
        self.socket.bind(self.server_address)
        self.server_address = self.socket.getsockname()


class _Handler(BaseHTTPRequestHandler):
    server: AlertServer

    def do_PUT(self) -> None:
        self.server.response = self._body()
        self.wfile.write(b"HTTP/1.0 200 OK\r\n\r\n")

    def do_POST(self) -> None:
        response = self.server.response
        request = {"method": self.command, "path": self.path, "headers": dict(self.headers), "body": self._body()}
        self.server.record(request | {"client": self.client_address[0], "at": time.time(), "response": response})
        if response.isdigit():
            # Like many real servers, this one quotes the URL in its response.
            head = f"HTTP/1.0 {response} {self.path}\r\nLocation: {self.path}/moved\r\n"
            self.wfile.write(f"{head}\r\n{self.path}".encode())
        elif response == "garbage":
            self.wfile.write(f"{self.path}\r\n".encode())
        elif response == "trickle":
            with suppress(OSError):
                for byte in b"HTTP/1.0 200 OK\r\nPadding: " + b"x" * 1200:
                    self.wfile.write(bytes([byte]))
                    time.sleep(0.05)

    def do_GET(self) -> None:
        self.do_POST()

    def _body(self) -> str:
        return self.rfile.read(int(self.headers.get("Content-Length", 0))).decode()


if __name__ == "__main__":
    server = AlertServer(sys.argv[1], lambda request: print(json.dumps(request) + "\n", end="", flush=True))
    print(server.server_address[1], flush=True)
    server.serve_forever()
