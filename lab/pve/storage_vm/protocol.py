"""The messages between a node and its storage VM. Each message is a type byte, a length and a payload.

The server greets each connection with ``READY``. The client then sends one ``RUN``, or any number of ``CALL`` messages.
"""

from __future__ import annotations

import socket

PORT = 7702
CHUNK = 1 << 16
READY = b"Y"
RUN = b"R"
"""Run a command. The payload is its argv, separated by null bytes. Closing the connection kills the command."""
STDIN, STDOUT, STDERR, EXIT = b"0", b"1", b"2", b"X"
"""The streams of the command and its exit status. An empty ``STDIN`` is the end of the input."""
CALL, RESULT, ERRNO = b"C", b"=", b"!"
"""A file operation as a JSON list of its name and arguments, and the two possible answers."""


def send(connection: socket.socket, kind: bytes, payload: bytes = b"") -> None:
    """Send one message."""
    connection.sendall(kind + len(payload).to_bytes(4) + payload)


def receive(connection: socket.socket) -> tuple[bytes, bytes]:
    """Return the type and payload of the next message.

    Raises:
        ConnectionError: the peer has closed the connection.
    """
    header = _read(connection, 5)
    return header[:1], _read(connection, int.from_bytes(header[1:]))


def _read(connection: socket.socket, length: int) -> bytes:
    data = b""
    while len(data) < length:
        chunk = connection.recv(length - len(data))
        if not chunk:
            raise ConnectionResetError("the connection was closed")
        data += chunk
    return data
