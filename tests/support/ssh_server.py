"""An in-process SSH server that runs real commands and can be configured to fail at each stage of a connection."""

from __future__ import annotations

import contextlib
import os
import socket
import subprocess
import threading
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import IO

import paramiko
from paramiko.common import (
    AUTH_FAILED,
    AUTH_SUCCESSFUL,
    MSG_CHANNEL_CLOSE,
    OPEN_FAILED_ADMINISTRATIVELY_PROHIBITED,
    OPEN_FAILED_CONNECT_FAILED,
    OPEN_SUCCEEDED,
)

from pvefleet.core.inventory import Endpoint

Command = Callable[["Session"], None]


@dataclass
class Behaviour:
    """The settings that determine how the server treats a client. They may be changed while the server runs.

    Attributes:
        greeting: ``ssh`` sends the banner, ``slow`` sends it after a second, ``silent`` never sends it, and ``close``
            closes the connection.
        full: the number of further connections to close immediately, as an sshd does that has reached MaxStartups.
        login: ``accept``, ``reject``, ``hang`` or ``close``.
        session: ``accept``, ``reject`` or ``hang``.
        command: the function that handles a command. None rejects all commands.
        forwards: the real endpoint for each destination of a forwarded connection. None prohibits forwarding.
    """

    greeting: str = "ssh"
    full: int = 0
    login: str = "accept"
    session: str = "accept"
    command: Command | None = field(default_factory=lambda: run_here)
    forwards: dict[tuple[str, int], Endpoint] | None = field(default_factory=dict)


class SshServer:
    """An SSH server that listens on a loopback address until it is closed.

    Attributes:
        endpoint: the address and port on which the server listens.
        behaviour: see :class:`Behaviour`.
        logins: the number of accepted logins.
        peak_concurrent_logins: the highest number of logins that were in progress at the same time.
        closing: an event that is set when the server closes.
        thaw: an event that releases the requests that ``session="hang"`` has blocked.
    """

    def __init__(self, host_key: paramiko.PKey, behaviour: Behaviour | None = None, host: str = "127.0.0.1") -> None:
        self.host_key = host_key
        self.other_host_keys: list[paramiko.PKey] = []
        self.behaviour = behaviour or Behaviour()
        self.logins = 0
        self.peak_concurrent_logins = 0
        self.closing = threading.Event()
        self.thaw = threading.Event()
        self._logins_in_progress = 0
        self._lock = threading.Lock()
        self._transports: list[paramiko.Transport] = []
        self._sockets: list[socket.socket] = []
        self._listener = socket.create_server((host, 0), backlog=64)
        self.endpoint = Endpoint(host, self._listener.getsockname()[1])
        threading.Thread(target=self._accept, daemon=True).start()

    def close(self) -> None:
        """End every connection and stop listening."""
        self.closing.set()
        self.thaw.set()
        with contextlib.suppress(OSError):
            self._listener.shutdown(socket.SHUT_RDWR)
        self._listener.close()
        self.drop()

    def drop(self) -> None:
        """Drop every connection, as if the node had lost power."""
        for client in self._sockets:
            with contextlib.suppress(OSError):
                client.shutdown(socket.SHUT_RDWR)
        for transport in self._transports:
            transport.join(5)
        for client in self._sockets:
            client.close()

    def _accept(self) -> None:
        while not self.closing.is_set():
            try:
                client, _ = self._listener.accept()
            except OSError:
                return
            self._sockets.append(client)
            if self.behaviour.greeting == "close" or self.behaviour.full > 0:
                self.behaviour.full -= 1
                client.close()
            elif self.behaviour.greeting == "slow":
                threading.Timer(1.0, self._start_ssh, (client,)).start()
            elif self.behaviour.greeting == "ssh":
                self._start_ssh(client)

    def _start_ssh(self, client: socket.socket) -> None:
        self.count(+1)
        transport = paramiko.Transport(client)
        for key in (self.host_key, *self.other_host_keys):
            transport.add_server_key(key)
        self._transports.append(transport)
        transport.start_server(server=_Interface(self, transport), event=threading.Event())

    def count(self, step: int) -> None:
        with self._lock:
            self._logins_in_progress += step
            self.peak_concurrent_logins = max(self.peak_concurrent_logins, self._logins_in_progress)
            self.logins += step < 0


class _SilentOnceClosed:
    """A transport wrapper for one channel that sends nothing after the channel's close (RFC 4254, 5.3), like sshd.

    paramiko would still send an exit status, which ssh would attribute to the next command with that channel number.
    """

    def __init__(self, transport: paramiko.Transport) -> None:
        self._transport = transport
        self._sending = threading.RLock()
        self._closed = False

    def __getattr__(self, name: str) -> object:
        return getattr(self._transport, name)

    def _send_user_message(self, message: paramiko.Message) -> None:
        with self._sending:
            if not self._closed:
                self._closed = message.asbytes()[0] == MSG_CHANNEL_CLOSE
                self._transport._send_user_message(message)


class Session:
    """A command that a client has requested, with its channel."""

    def __init__(self, server: SshServer, transport: paramiko.Transport, channel: paramiko.Channel, line: str) -> None:
        self.server = server
        self.transport = transport
        self.channel = channel
        self.line = line

    def started(self) -> Session:
        """Wait for the end of stdin, which the client only sends after it has learned that its command was accepted."""
        while self.channel.recv(1 << 16):
            pass
        return self

    def cut(self) -> None:
        """Drop the TCP connection."""
        self.transport.sock.shutdown(socket.SHUT_RDWR)


def run_here(session: Session) -> None:
    """Run the command with /bin/sh, as sshd does: stream the output, send the exit status and EOF, and close."""
    process = subprocess.Popen(
        ["/bin/sh", "-c", session.line],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        bufsize=0,
        # The caller's PATH is replaced because it may contain directories that the user cannot read.
        env=os.environ | {"PATH": "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"},
    )
    assert process.stdin is not None
    assert process.stdout is not None
    assert process.stderr is not None
    channel = session.channel

    def feed() -> None:
        with contextlib.suppress(OSError), process.stdin as stdin:
            while data := channel.recv(1 << 20):
                stdin.write(data)

    def forward(source: IO[bytes], send: Callable[[bytes], None]) -> None:
        with contextlib.suppress(OSError), source:
            while data := source.read(1 << 18):
                send(data)

    threads = [
        threading.Thread(target=forward, args=(process.stdout, channel.sendall), daemon=True),
        threading.Thread(target=forward, args=(process.stderr, channel.sendall_stderr), daemon=True),
    ]
    threading.Thread(target=feed, daemon=True).start()
    for thread in threads:
        thread.start()
    with contextlib.suppress(OSError, EOFError):
        channel.send_exit_status(process.wait())
        for thread in threads:
            thread.join()
        channel.shutdown_write()
        channel.close()


class _Interface(paramiko.ServerInterface):
    def __init__(self, server: SshServer, transport: paramiko.Transport) -> None:
        self._server = server
        self._transport = transport

    def get_allowed_auths(self, username: str) -> str:
        return "publickey"

    def check_auth_publickey(self, username: str, key: paramiko.PKey) -> int:
        mode = self._server.behaviour.login
        if mode == "hang":
            self._server.closing.wait(30)
        if mode == "close":
            self._transport.sock.shutdown(socket.SHUT_RDWR)
        if mode != "accept":
            return AUTH_FAILED
        self._server.count(-1)
        return AUTH_SUCCESSFUL

    def check_channel_request(self, kind: str, chanid: int) -> int:
        mode = self._server.behaviour.session
        if mode == "hang":
            self._server.thaw.wait(30)
        return OPEN_SUCCEEDED if mode != "reject" else OPEN_FAILED_ADMINISTRATIVELY_PROHIBITED

    def check_channel_exec_request(self, channel: paramiko.Channel, command: bytes) -> bool:
        run = self._server.behaviour.command
        if run is None:
            return False
        channel.transport = _SilentOnceClosed(self._transport)
        session = Session(self._server, self._transport, channel, command.decode())
        threading.Thread(target=run, args=(session,), daemon=True).start()
        return True

    def check_channel_direct_tcpip_request(
        self, chanid: int, origin: tuple[str, int], destination: tuple[str, int]
    ) -> int:
        forwards = self._server.behaviour.forwards
        if forwards is None:
            return OPEN_FAILED_ADMINISTRATIVELY_PROHIBITED
        target = forwards.get(destination)
        if target is None:
            return OPEN_FAILED_CONNECT_FAILED
        try:
            upstream = socket.create_connection((target.host, target.port), timeout=2)
        except OSError:
            return OPEN_FAILED_CONNECT_FAILED
        upstream.settimeout(None)
        threading.Thread(target=self._join, args=(chanid, upstream), daemon=True).start()
        return OPEN_SUCCEEDED

    def _join(self, chanid: int, upstream: socket.socket) -> None:
        channel = self._transport._channels.get(chanid)
        while channel is None and self._transport.is_active():
            channel = self._transport._channels.get(chanid)
        if channel is None:
            upstream.close()
            return
        channel.transport = _SilentOnceClosed(self._transport)

        def pump(read: Callable[[int], bytes], write: Callable[[bytes], object], end: Callable[[], object]) -> None:
            with contextlib.suppress(OSError, EOFError):
                while data := read(1 << 16):
                    write(data)
            with contextlib.suppress(OSError, EOFError):
                end()

        threading.Thread(target=pump, args=(channel.recv, upstream.sendall, upstream.close), daemon=True).start()
        pump(upstream.recv, channel.sendall, channel.close)
