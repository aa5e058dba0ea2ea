"""The lab's control socket. Each connection carries one request and one response, each a line of JSON.

A request is ``{"op": NAME, ...arguments}``, and the response is ``{"result": ...}`` or ``{"error": "one line"}``. An
``exec`` request also carries three descriptors, the command's standard streams, and its response is ``{"exit":
STATUS}``. The command is killed if the client disconnects.
"""

from __future__ import annotations

import contextlib
import json
import os
import selectors
import signal
import socket
import subprocess
import threading
import traceback
from collections.abc import Callable, Iterator, Mapping, Sequence
from io import FileIO
from pathlib import Path
from typing import Any

from lab.errors import LabError
from lab.node import ENVIRONMENT
from lab.pidfd import open_pidfd
from lab.program import LAB_PROGRAM

_MAX_LINE_BYTES = 4 << 20
_CHUNK = 1 << 16
_TERM = "TERM"


class Server:
    """The server of the control socket, which handles each request in a separate thread."""

    def __init__(
        self, path: Path, operations: Mapping[str, Callable[..., Any]], enter: Callable[..., list[str]]
    ) -> None:
        """Open the socket.

        Args:
            path: the path of the socket.
            operations: the handlers by name. Each receives the request's other fields and returns a JSON value.
            enter: returns the command that runs an argv on a named node, for ``exec`` requests.
        """
        self._operations = operations
        self._enter = enter
        self._listener = socket.socket(socket.AF_UNIX)
        _call_with_short_path(path, self._listener.bind)
        path.chmod(0o600)
        self._listener.listen(64)

    def start(self) -> None:
        """Start accepting connections in a background thread."""
        threading.Thread(target=self._accept, name="control", daemon=True).start()

    def _accept(self) -> None:
        while True:
            connection, _ = self._listener.accept()
            threading.Thread(target=self._serve, args=(connection,), daemon=True).start()

    def _serve(self, connection: socket.socket) -> None:
        with connection:
            try:
                response = self._answer(connection)
            except LabError as error:
                response = {"error": str(error)}
            except Exception as error:
                traceback.print_exc()
                response = {"error": f"internal error in the lab: {error!r} (details in lab.log)"}
            try:
                connection.sendall(json.dumps(response).encode() + b"\n")
            except OSError:
                return

    def _answer(self, connection: socket.socket) -> dict[str, Any]:
        line, descriptors = _receive_line(connection)
        try:
            request = json.loads(line)
            operation = request.pop("op")
            if operation == "exec":
                return self._exec(connection, descriptors, **request)
            if operation not in self._operations:
                raise LabError(f"the lab has no operation {operation!r}")
            return {"result": self._operations[operation](**request)}
        finally:
            for descriptor in descriptors:
                os.close(descriptor)

    def _exec(
        self, connection: socket.socket, descriptors: Sequence[int], *, node: str, argv: list[str], term: str = ""
    ) -> dict[str, Any]:
        if len(descriptors) != 3:
            raise LabError("exec needs three descriptors")
        stdin, stdout, stderr = descriptors
        environment = {**ENVIRONMENT, **({_TERM: term} if term else {})}
        child = subprocess.Popen(
            self._enter(node, argv),
            stdin=stdin,
            stdout=stdout,
            stderr=stderr,
            env=environment,
            start_new_session=True,
        )
        if not _exited_before_disconnect(child, connection):
            # Kill the whole process group, because killing only nsenter would leave the command running.
            os.killpg(child.pid, signal.SIGKILL)
        status = child.wait()
        return {"exit": status if status >= 0 else 128 - status}


def _exited_before_disconnect(child: subprocess.Popen[bytes], connection: socket.socket) -> bool:
    """Wait until the child exits (return True) or the client disconnects (return False)."""
    pidfd = open_pidfd(child.pid)
    try:
        with selectors.DefaultSelector() as selector:
            selector.register(pidfd, selectors.EVENT_READ)
            selector.register(connection, selectors.EVENT_READ)
            return any(key.fd == pidfd for key, _ in selector.select())
    finally:
        os.close(pidfd)


class Client:
    """A client of the control socket at ``path``."""

    def __init__(self, path: Path) -> None:
        self._path = path

    def ask(self, operation: str, /, within: float = 60.0, **arguments: Any) -> Any:
        """Send one request and return its result.

        Raises:
            LabError: the lab rejected the request, or no lab is running.
            TimeoutError: the lab did not respond in time.
        """
        with self._connect() as connection:
            connection.settimeout(within)
            return self._exchange(connection, {"op": operation, **arguments}, ())["result"]

    def execute(
        self, node: str, argv: Sequence[str], streams: tuple[int, int, int], *, seconds: float | None, term: str = ""
    ) -> int:
        """Run a command on a node with the given descriptors as its standard streams, and return its exit status.

        Raises:
            TimeoutError: the command ran for more than ``seconds`` and was killed.
            LabError: the node is powered off or frozen, or no lab is running.
        """
        with self._connect() as connection:
            connection.settimeout(seconds)
            request = {"op": "exec", "node": node, "argv": list(argv), "term": term}
            return int(self._exchange(connection, request, streams)["exit"])

    @contextlib.contextmanager
    def follow(self, node: str, argv: Sequence[str]) -> Iterator[FileIO]:
        """Run a command on a node and yield a stream of its output. Leaving the context kills the command.

        Raises:
            LabError: no lab is running.
        """
        reader, writer = os.pipe()
        with FileIO(reader) as output, self._connect() as connection, FileIO(os.devnull, "r+") as devnull:
            try:
                streams = (devnull.fileno(), writer, devnull.fileno())
                _send(connection, {"op": "exec", "node": node, "argv": list(argv)}, streams)
            finally:
                os.close(writer)
            yield output

    def _connect(self) -> socket.socket:
        connection = socket.socket(socket.AF_UNIX)
        try:
            _call_with_short_path(self._path, connection.connect)
        except OSError as error:
            connection.close()
            raise LabError(f"no lab is running here. Start one: {LAB_PROGRAM} lab.up") from error
        return connection

    def _exchange(self, connection: socket.socket, request: dict[str, Any], streams: Sequence[int]) -> dict[str, Any]:
        try:
            _send(connection, request, streams)
            response = json.loads(_receive_line(connection)[0])
        except TimeoutError:
            raise
        except (OSError, ValueError) as error:
            raise LabError("the lab stopped before it responded") from error
        if "error" in response:
            raise LabError(response["error"])
        return response


def _send(connection: socket.socket, request: dict[str, Any], streams: Sequence[int]) -> None:
    line = json.dumps(request).encode() + b"\n"
    sent = socket.send_fds(connection, [line], list(streams))
    if sent < len(line):
        connection.sendall(line[sent:])


def _receive_line(connection: socket.socket) -> tuple[bytes, list[int]]:
    """Read up to the first newline, and return the line and the descriptors that were sent with it."""
    line, descriptors = b"", []
    while not line.endswith(b"\n"):
        chunk, received, _flags, _address = socket.recv_fds(connection, _CHUNK, 3)
        descriptors += received
        line += chunk
        if not chunk or len(line) > _MAX_LINE_BYTES:
            raise LabError("the lab stopped before it responded" if not chunk else "the control message is too long")
    return line, descriptors


def _call_with_short_path(path: Path, call: Callable[[str], None]) -> None:
    """Bind or connect through a descriptor of the socket's directory, because a socket path is limited to 107 bytes."""
    directory_fd = os.open(path.parent, os.O_RDONLY | os.O_DIRECTORY)
    try:
        call(f"/proc/self/fd/{directory_fd}/{path.name}")
    finally:
        os.close(directory_fd)
