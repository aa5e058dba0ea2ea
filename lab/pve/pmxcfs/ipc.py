"""The socket through which tools reach pmxcfs, with one JSON request per connection.

If the socket is missing, the tools print `ipcc_send_rec` errors.
"""

from __future__ import annotations

import contextlib
import json
import socket
from collections.abc import Callable
from pathlib import Path
from typing import Any

from lab.pve.layout import PMXCFS_SOCKET

SOCKET: Path = PMXCFS_SOCKET
Handler = Callable[[dict[str, Any]], dict[str, Any]]


def serve(answer: Handler) -> None:
    """Listen on the socket and answer requests in a background thread."""
    # The import is deferred, because every command loads this module as a client and only the daemon needs threads.
    import threading

    SOCKET.parent.mkdir(parents=True, exist_ok=True)
    SOCKET.unlink(missing_ok=True)
    listener = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
    listener.bind(str(SOCKET))
    SOCKET.chmod(0o600)
    listener.listen(32)
    threading.Thread(target=_accept, args=(listener, answer), name="ipc", daemon=True).start()


def _accept(listener: socket.socket, answer: Handler) -> None:
    while True:
        connection, _ = listener.accept()
        with connection, contextlib.suppress(OSError, ValueError, KeyError):
            request = json.loads(connection.makefile().readline())
            connection.sendall(json.dumps(answer(request)).encode() + b"\n")


def ask(request: dict[str, Any]) -> dict[str, Any]:
    """Send a request to pmxcfs and return the response.

    Raises:
        OSError: pmxcfs is not running.
    """
    with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as connection:
        connection.connect(str(SOCKET))
        connection.sendall(json.dumps(request).encode() + b"\n")
        line = connection.makefile().readline()
    if not line:
        raise ConnectionRefusedError
    answer: dict[str, Any] = json.loads(line)
    return answer
