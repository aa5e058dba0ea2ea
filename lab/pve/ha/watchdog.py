"""The emulated watchdog-mux, which updates the node's watchdog as long as all of its clients send updates in time."""

from __future__ import annotations

import contextlib
import fcntl
import os
import selectors
import signal
import socket
import struct
import syslog
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from lab.pve.layout import OWN_KERNEL, NodeSettings

from . import versions
from .timing import Timing

SOCKET = Path("/run/watchdog-mux.sock")
ACTIVE = Path("/run/watchdog-mux.active")
DEVICE = Path("/run/pvelab/watchdog0")
CLOSE, ALIVE = b"V", b"\0"
ROUND = 1.0
_SOFTDOG = "/dev/watchdog"
_SOFTDOG_SECONDS = 10
_WDIOC_SETTIMEOUT = 0xC0045706


class Watchdog:
    """A daemon's connection to watchdog-mux. Closing it without the magic close byte resets the node."""

    def __init__(self, log: Callable[[str], None], path: Path = SOCKET) -> None:
        self._log, self._path = log, path
        self._connection: socket.socket | None = None

    @property
    def held(self) -> bool:
        """Whether the connection is open."""
        return self._connection is not None

    def open(self) -> bool:
        """Connect if necessary. Return False if watchdog-mux does not accept the connection."""
        if self._connection is not None:
            return True
        connection = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
        try:
            connection.connect(str(self._path))
        except OSError as error:
            connection.close()
            self._log(f"unable to open watchdog socket - {error.strerror}")
            return False
        self._connection = connection
        self._log("watchdog active")
        return True

    def update(self) -> None:
        """Reset this client's watchdog timer."""
        if self._connection is not None:
            with contextlib.suppress(OSError):
                self._connection.sendall(ALIVE)

    def close(self) -> None:
        """Send the magic close byte and disconnect."""
        if self._connection is not None:
            with contextlib.suppress(OSError):
                self._connection.sendall(CLOSE)
            self._connection.close()
            self._connection = None
            self._log("watchdog closed (disabled)")


@dataclass(slots=True)
class Client:
    """A client of watchdog-mux: its PID, the time of its last update, and whether it sent the magic close byte."""

    pid: int
    last_update: float
    closing: bool = False
    warned: bool = False


class Mux:
    """The client tracking of watchdog-mux. It uses no sockets, so a test can drive it with a simulated clock."""

    def __init__(self, timing: Timing, log: Callable[[str], None], *, names_pids: bool) -> None:
        self._timing, self._log = timing, log
        self._names_pids = names_pids
        self.clients: dict[int, Client] = {}
        self.updating = True

    @property
    def active(self) -> bool:
        """Whether any client is connected."""
        return bool(self.clients)

    def process_data(self, fd: int, data: bytes, now: float) -> bool:
        """Process data from a client, and return whether it is still connected. Empty data means a disconnect."""
        client = self.clients[fd]
        if data:
            client.last_update, client.warned = now, False
            client.closing = client.closing or CLOSE in data
            return True
        del self.clients[fd]
        if not client.closing:
            self._stop(f"client{self._pid_suffix(client)} did not stop watchdog - disable watchdog updates")
        return False

    def check(self, now: float) -> bool:
        """Check the clients for expiry, and return whether the watchdog device may still be updated."""
        for client in self.clients.values():
            idle_seconds = now - client.last_update
            if idle_seconds > self._timing.watchdog:
                self._stop(f"client{self._pid_suffix(client)} watchdog expired - disable watchdog updates")
            elif idle_seconds > self._timing.watchdog_warning and not client.warned and self._names_pids:
                client.warned = True
                self._log(f"client{self._pid_suffix(client)} watchdog is about to expire")
        return self.updating

    def _pid_suffix(self, client: Client) -> str:
        return f" (PID {client.pid})" if self._names_pids else ""

    def _stop(self, message: str) -> None:
        if self.updating:
            self._log(message)
        self.updating = False


class Softdog:
    """The watchdog of a node with its own kernel. It resets the node unless it is updated, even without any client."""

    def __init__(self) -> None:
        self._device = os.open(_SOFTDOG, os.O_WRONLY)
        fcntl.ioctl(self._device, _WDIOC_SETTIMEOUT, struct.pack("i", _SOFTDOG_SECONDS))

    def update(self) -> None:
        """Restart the timer."""
        os.write(self._device, ALIVE)

    def disable(self) -> None:
        """Stop the timer."""
        os.write(self._device, CLOSE)
        os.close(self._device)


def main(_argv: list[str]) -> int:
    """Run watchdog-mux until SIGTERM."""
    settings = NodeSettings.load()
    syslog.openlog("watchdog-mux", syslog.LOG_PID, syslog.LOG_DAEMON)
    if ACTIVE.exists():
        syslog.syslog(syslog.LOG_ERR, "watchdog active - unable to restart watchdog-mux")
        return 1
    syslog.syslog(syslog.LOG_INFO, "Watchdog driver 'Software Watchdog', version 0")
    mux = Mux(Timing(settings.ha_scale), _log, names_pids=versions.of(settings.pve) >= (5, 1, 2))
    softdog = Softdog() if OWN_KERNEL.exists() else None
    _serve(mux, softdog)
    if softdog and mux.updating and not mux.active:
        softdog.disable()
    return 0


def _log(message: str) -> None:
    """Log a message that precedes a reset. A node with its own kernel would lose it without a sync."""
    syslog.syslog(message)
    if OWN_KERNEL.exists():
        os.spawnlp(os.P_NOWAIT, "journalctl", "journalctl", "--sync")


def _serve(mux: Mux, softdog: Softdog | None) -> None:
    stopping: list[int] = []
    signal.signal(signal.SIGTERM, lambda number, _frame: stopping.append(number))
    SOCKET.unlink(missing_ok=True)
    listener = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
    listener.bind(str(SOCKET))
    SOCKET.chmod(0o600)
    listener.listen(16)
    wake, waker = os.pipe()
    os.set_blocking(waker, False)
    signal.set_wakeup_fd(waker)
    connections: dict[int, socket.socket] = {}
    with selectors.DefaultSelector() as selector:
        selector.register(listener, selectors.EVENT_READ)
        selector.register(wake, selectors.EVENT_READ)
        while not stopping:
            for key, _ in selector.select(ROUND if mux.active or softdog else None):
                now = time.monotonic()
                if key.fileobj is listener:
                    connection, _ = listener.accept()
                    mux.clients[connection.fileno()] = Client(_peer_pid(connection), now)
                    connections[connection.fileno()] = connection
                    selector.register(connection, selectors.EVENT_READ)
                elif key.fd in connections and not mux.process_data(key.fd, _receive(connections[key.fd]), now):
                    selector.unregister(connections[key.fd])
                    connections.pop(key.fd).close()
            _update_device(mux)
            if softdog and mux.updating:
                softdog.update()
    if not mux.active:
        SOCKET.unlink(missing_ok=True)


def _update_device(mux: Mux) -> None:
    """Update the active marker and the watchdog device. The device's timer runs only while a client is connected."""
    if mux.active:
        ACTIVE.mkdir(exist_ok=True)
    if mux.check(time.monotonic()):
        if mux.active:
            DEVICE.touch()
        else:
            DEVICE.unlink(missing_ok=True)
            if ACTIVE.exists():
                ACTIVE.rmdir()


def _receive(connection: socket.socket) -> bytes:
    try:
        return connection.recv(256)
    except OSError:
        return b""


def _peer_pid(connection: socket.socket) -> int:
    size = struct.calcsize("3i")
    credentials = connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, size)
    return int(struct.unpack("3i", credentials)[0])
