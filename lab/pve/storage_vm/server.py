"""The server inside a storage VM. It runs commands and file operations for its node."""

from __future__ import annotations

import contextlib
import json
import os
import select
import signal
import socket
import stat
import subprocess
import threading
from collections.abc import Callable
from pathlib import Path

from . import protocol


def _attributes(path: str) -> dict[str, float]:
    """Return the attributes of a file. A zvol is reported as a regular file, because the node cannot open devices."""
    status = Path(path).stat()
    mode, size = status.st_mode, status.st_size
    if stat.S_ISBLK(mode):
        sectors = Path(f"/sys/dev/block/{os.major(status.st_rdev)}:{os.minor(status.st_rdev)}/size").read_text()
        mode, size = stat.S_IFREG | 0o660, int(sectors) * 512
    times = {name: getattr(status, name) for name in ("st_atime", "st_mtime", "st_ctime")}
    return {"st_mode": mode, "st_size": size, "st_nlink": status.st_nlink, **times}


def _read(descriptor: int, size: int, offset: int) -> str:
    # The page cache of an open zvol would hide a rollback. QEMU bypasses that cache too.
    os.posix_fadvise(descriptor, 0, 0, os.POSIX_FADV_DONTNEED)
    return os.pread(descriptor, size, offset).hex()


def _write(descriptor: int, data: str, offset: int) -> int:
    os.posix_fadvise(descriptor, 0, 0, os.POSIX_FADV_DONTNEED)
    return os.pwrite(descriptor, bytes.fromhex(data), offset)


_OPERATIONS: dict[str, Callable[..., object]] = {
    "attributes": _attributes,
    "read": _read,
    "write": _write,
    "truncate": lambda path, length: None if Path(path).is_block_device() else os.truncate(path, length),
    **{
        name: getattr(os, name)
        for name in ("open", "close", "fsync", "listdir", "mkdir", "rmdir", "unlink", "rename", "chmod", "utime")
    },
}


def _call(connection: socket.socket, request: bytes) -> None:
    name, *arguments = json.loads(request)
    try:
        answer = protocol.RESULT, json.dumps(_OPERATIONS[name](*arguments))
    except OSError as error:
        answer = protocol.ERRNO, str(error.errno)
    protocol.send(connection, answer[0], answer[1].encode())


def _feed(connection: socket.socket, process: subprocess.Popen[bytes]) -> None:
    """Pass input to the command. If the client is killed, so is the command, without seeing the end of its input."""
    assert process.stdin is not None
    with contextlib.suppress(OSError):
        while True:
            _, data = protocol.receive(connection)
            with contextlib.suppress(BrokenPipeError, ValueError):
                process.stdin.write(data) if data else process.stdin.close()
    if process.poll() is None:
        os.killpg(process.pid, signal.SIGKILL)


def _run(connection: socket.socket, argv: list[bytes]) -> None:
    pipe = subprocess.PIPE
    try:
        process = subprocess.Popen(argv, stdin=pipe, stdout=pipe, stderr=pipe, bufsize=0, start_new_session=True)
    except OSError as error:
        protocol.send(connection, protocol.STDERR, f"{error}\n".encode())
        protocol.send(connection, protocol.EXIT, b"127")
        return
    feeder = threading.Thread(target=_feed, args=(connection, process))
    feeder.start()
    with process:
        assert process.stdout is not None
        assert process.stderr is not None
        streams = {process.stdout.fileno(): protocol.STDOUT, process.stderr.fileno(): protocol.STDERR}
        while streams:
            for descriptor in select.select(list(streams), [], [])[0]:
                if data := os.read(descriptor, protocol.CHUNK):
                    protocol.send(connection, streams[descriptor], data)
                else:
                    del streams[descriptor]
    status = process.returncode
    protocol.send(connection, protocol.EXIT, str(status if status >= 0 else 128 - status).encode())
    feeder.join()


def _serve(connection: socket.socket) -> None:
    with connection, contextlib.suppress(ConnectionError):
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        protocol.send(connection, protocol.READY)
        while (message := protocol.receive(connection))[0] == protocol.CALL:
            _call(connection, message[1])
        _run(connection, message[1].split(b"\0"))


def main() -> None:
    """Serve each connection in its own thread."""
    listener = socket.create_server(("", protocol.PORT))
    print("storage VM ready", flush=True)
    while True:
        threading.Thread(target=_serve, args=(listener.accept()[0],)).start()


if __name__ == "__main__":
    main()
