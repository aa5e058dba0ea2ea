"""Open a byte stream to a node's sshd before the SSH handshake: a TCP connection, or a channel through a jump host."""

from __future__ import annotations

import errno
import socket
import time
from contextlib import suppress
from dataclasses import dataclass

from paramiko import Channel, Transport

from pvefleet.core.inventory import Endpoint
from pvefleet.transport.ssh.failures import LoginStage

_TCP_OPTIONS = (
    (socket.IPPROTO_TCP, "TCP_NODELAY", 1),
    (socket.SOL_SOCKET, "SO_KEEPALIVE", 1),
    (socket.IPPROTO_TCP, "TCP_KEEPIDLE", 5),
    (socket.IPPROTO_TCP, "TCP_KEEPALIVE", 5),  # the name of TCP_KEEPIDLE on macOS
    (socket.IPPROTO_TCP, "TCP_KEEPINTVL", 5),
    (socket.IPPROTO_TCP, "TCP_KEEPCNT", 3),
    (socket.IPPROTO_TCP, "TCP_USER_TIMEOUT", 20_000),  # milliseconds; Linux only
)


@dataclass(slots=True)
class LoginProgress:
    """The progress of a login attempt. The attempt's thread writes it, and the waiting thread reads it.

    *transport* is set from the banner exchange onward.
    """

    stage: LoginStage = LoginStage.RESOLVING
    transport: Transport | None = None

    @property
    def has_banner(self) -> bool:
        """Whether an SSH banner has been received. If so, other addresses would only lead to the same server."""
        return self.transport is not None and self.transport.remote_version != ""


@dataclass(frozen=True, slots=True)
class Deadline:
    """A time on the monotonic clock by which an operation must finish."""

    at: float

    @classmethod
    def after(cls, seconds: float) -> Deadline:
        """Return the deadline that is *seconds* from now."""
        return cls(time.monotonic() + seconds)

    @property
    def remaining(self) -> float:
        """The remaining seconds, or 0 if the deadline has passed."""
        return max(0.0, self.at - time.monotonic())


def dial(
    endpoint: Endpoint, deadline: Deadline, progress: LoginProgress, through: Transport | None = None
) -> socket.socket | Channel:
    """Connect to *endpoint*, directly or from the jump host at the other end of *through*.

    Name resolution cannot be interrupted, so call this in a thread that can be abandoned.

    Raises:
        OSError: the socket or the resolver failed.
        paramiko.SSHException: the jump host cannot connect, or did not respond in time.
    """
    if through is not None:
        progress.stage = LoginStage.CONNECTING
        return through.open_channel("direct-tcpip", (endpoint.host, endpoint.port), ("", 0), timeout=deadline.remaining)
    progress.stage = LoginStage.RESOLVING
    addresses = socket.getaddrinfo(endpoint.host, endpoint.port, type=socket.SOCK_STREAM)
    progress.stage = LoginStage.CONNECTING
    failure: OSError = TimeoutError(f"connection to {endpoint} timed out")
    for number, (family, kind, protocol, _, address) in enumerate(addresses):
        try:
            stream = socket.socket(family, kind, protocol)
        except OSError as error:
            if error.errno not in (errno.EAFNOSUPPORT, errno.EPROTONOSUPPORT):
                raise
            failure = error
            continue
        stream.settimeout(max(0.01, deadline.remaining / (len(addresses) - number)))
        try:
            stream.connect(address)
        except OSError as error:
            stream.close()
            failure = error
            continue
        return stream
    raise failure


def set_tcp_options(stream: object) -> None:
    """Set the TCP options for an SSH connection. Do nothing for a channel through a jump host.

    Without TCP_NODELAY, every command waits 40 ms for a delayed acknowledgement. A dead peer is detected after about
    20 s: by keepalive probes when idle, and by the user timeout when data is in flight. SSH's own keepalive would hide
    the failure, because its unacknowledged request suppresses the probes. On a system that lacks these options,
    the command's own timeout detects the failure.
    """
    if not isinstance(stream, socket.socket):
        return
    for level, name, value in _TCP_OPTIONS:
        # No option is essential. macOS also rejects all of them once the peer has reset the connection.
        if hasattr(socket, name):
            with suppress(OSError):
                stream.setsockopt(level, getattr(socket, name), value)


def close_stream(stream: socket.socket | Channel) -> None:
    """Close *stream* and immediately wake any thread that reads from it. This never raises or blocks."""
    if isinstance(stream, socket.socket):
        with suppress(OSError):
            stream.shutdown(socket.SHUT_RDWR)
    stream.close()
