"""Run commands in the node's storage VM. This module implements ``zfs``, ``zpool`` and ``storage-vm`` on the node."""

from __future__ import annotations

import contextlib
import fcntl
import os
import signal
import socket
import sys
import threading
import time
from collections.abc import Callable, Sequence
from pathlib import Path

from lab.pve import durations

from . import protocol

Output = Callable[[bytes], object]

_QEMU_ADDRESS = "127.0.0.1"
_CONNECT_LOCK = Path("/run/lock/storage-vm")
_READS_INPUT = frozenset({"recv", "receive", "load-key", "change-key", "keyformat=passphrase"})
_STREAM_TRAILER = 2 * 312
"""The bytes of the two END records that complete the last snapshot and the replication stream."""


def connect(address: str = _QEMU_ADDRESS) -> socket.socket:
    """Open a connection to the VM. Clients connect one at a time, because QEMU listens with a backlog of one."""
    with _CONNECT_LOCK.open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        connection = socket.socket()
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        connection.connect((address, protocol.PORT))
        protocol.receive(connection)
    return connection


def run(
    argv: Sequence[str], stdout: Output, stderr: Output, *, pass_stdin: bool = False, address: str = _QEMU_ADDRESS
) -> int:
    """Run a command in the VM, and return its exit status."""
    try:
        with connect(address) as connection:
            protocol.send(connection, protocol.RUN, "\0".join(argv).encode())
            if pass_stdin:
                threading.Thread(target=_pass_stdin, args=(connection,), daemon=True).start()
            else:
                protocol.send(connection, protocol.STDIN)
            while (message := protocol.receive(connection))[0] != protocol.EXIT:
                (stdout if message[0] == protocol.STDOUT else stderr)(message[1])
            return int(message[1])
    except OSError as error:
        stderr(f"cannot reach the VM: {error}\n".encode())
        return 1


def _pass_stdin(connection: socket.socket) -> None:
    with contextlib.suppress(OSError):
        while data := os.read(0, protocol.CHUNK):
            protocol.send(connection, protocol.STDIN, data)
    with contextlib.suppress(OSError):
        protocol.send(connection, protocol.STDIN)


def print_output(data: bytes) -> None:
    """Write to standard output without buffering."""
    sys.stdout.buffer.write(data)
    sys.stdout.buffer.flush()


def print_error(data: bytes) -> None:
    """Write to standard error without buffering."""
    os.write(2, data)


def _send(argv: list[str]) -> int:
    """Run ``zfs send``, and hold back the end of the stream for the node's ``zfs-send`` duration."""
    held, seconds = bytearray(), durations.seconds("zfs-send")

    def print_all_but_trailer(data: bytes) -> None:
        held.extend(data)
        print_output(bytes(held[:-_STREAM_TRAILER]))
        del held[:-_STREAM_TRAILER]

    # Only Proxmox's build of OpenZFS has -U.
    status = run(["-Rpv" if arg == "-RpvU" else arg for arg in argv], print_all_but_trailer, print_error)
    time.sleep(seconds)
    print_output(bytes(held))
    return status


def main(argv: list[str]) -> int:
    """Forward the command that this program is named after. ``storage-vm COMMAND`` forwards any command."""
    signal.signal(signal.SIGPIPE, signal.SIG_DFL)
    program = Path(sys.argv[0]).name
    if program == "storage-vm":
        return run(argv, print_output, print_error, pass_stdin=True)
    if [program, *argv[:1]] == ["zfs", "send"]:
        return _send([program, *argv])
    # Other commands must not consume the input of the shell loop that runs them.
    return run([program, *argv], print_output, print_error, pass_stdin=not _READS_INPUT.isdisjoint(argv))
