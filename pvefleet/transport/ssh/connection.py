"""Fabric's Connection with strict rules for host keys, offered keys, timeouts and reconnecting."""

from __future__ import annotations

import logging
import socket
import threading
from collections.abc import Sequence
from typing import Any

from fabric import Config, Connection
from paramiko import Channel, MissingHostKeyPolicy, PKey, RejectPolicy, SSHClient, SSHConfig, Transport
from paramiko.ssh_exception import SSHException

from pvefleet.core.inventory import Endpoint
from pvefleet.transport.ssh.dial import Deadline, LoginProgress, close_stream, set_tcp_options
from pvefleet.transport.ssh.failures import LoginStage
from pvefleet.transport.ssh.identity import Identity
from pvefleet.transport.ssh.known_hosts import HostKey, KnownHosts
from pvefleet.transport.ssh.runner import NodeRunner

logging.getLogger("paramiko").addHandler(logging.NullHandler())

_SIGNATURES = {"ssh-rsa": ("rsa-sha2-512", "rsa-sha2-256")}
"""Maps a key type to its signature algorithms, where their names differ from the type."""
_FAST_CIPHERS = ("aes128-gcm@openssh.com", "aes256-gcm@openssh.com")
"""Ciphers that encrypt and authenticate in one pass. paramiko's default takes 1.5 times as long for large output."""


class HostKeyUnknownError(SSHException):
    """No host key is pinned under the node's name."""

    def __init__(self, known: KnownHosts) -> None:
        super().__init__("host key unknown")
        self.known = known


class HostKeyChangedError(SSHException):
    """The node presented a key that differs from the pinned key, or that is *revoked*."""

    def __init__(self, shown: HostKey, known: KnownHosts, *, revoked: bool = False) -> None:
        super().__init__("host key changed")
        self.presented = shown
        self.known = known
        self.revoked = revoked


class ConnectionDroppedError(SSHException):
    """The connection was lost after it was opened. It is never reopened implicitly."""


class NodeConnection(Connection):  # type: ignore[misc]
    """A login to a node over a *stream* to its sshd. It is opened once and never reconnects.

    Fabric's configuration files and ssh_config are not read: only hosts.toml defines how a node is reached.
    *channel_seconds* is the timeout for opening a command channel.
    """

    # Invoke stores an attribute in the configuration unless the class has it.
    stream: Any = None
    channel_seconds = 0.0
    _spent = False

    def __init__(
        self, endpoint: Endpoint, user: str, stream: socket.socket | Channel, *, channel_seconds: float
    ) -> None:
        super().__init__(
            endpoint.host, user=user, port=endpoint.port, config=_config(), gateway=False, forward_agent=False
        )
        self.stream = stream
        self.channel_seconds = channel_seconds
        # Fabric's default policy trusts any host. Reject all hosts until `login` has the pinned keys.
        self.client.set_missing_host_key_policy(RejectPolicy())

    def login(
        self, name: str, identity: Identity, known: KnownHosts, deadline: Deadline, progress: LoginProgress
    ) -> None:
        """Exchange banners, verify the host key that is pinned under *name*, and then authenticate.

        Raises:
            SSHException, OSError, EOFError, KeyFileError: :mod:`pvefleet.transport.ssh.errors` translates all of these.
        """
        progress.stage = LoginStage.GREETING
        timeout = max(0.1, deadline.remaining)
        # Request the types of the pinned keys first.
        pinned = known.key_types(name)

        def transport(stream: Any, **options: Any) -> Transport:
            set_tcp_options(stream)
            new_transport = Transport(stream, **options)
            new_transport.handshake_timeout = timeout
            security = new_transport.get_security_options()
            prefer_key_types(new_transport, pinned)
            security.ciphers = _prefer(_FAST_CIPHERS, security.ciphers)
            progress.transport = new_transport
            return new_transport

        self.client.set_missing_host_key_policy(_PinnedKeyPolicy(name, known, progress))
        with identity.offered() as key:
            self.connect_kwargs = {
                "sock": self.stream,
                "pkey": key,
                "key_filename": [str(file) for file in identity.files],
                "allow_agent": key is None,
                "look_for_keys": False,
                "timeout": timeout,
                "banner_timeout": timeout,
                "auth_timeout": timeout,
                "channel_timeout": self.channel_seconds,
                "transport_factory": transport,
            }
            self.open()

    def open(self) -> None:
        """Log in on the first call. On later calls, only check that the connection is still open."""
        if self.is_connected:
            return
        if self._spent:
            raise ConnectionDroppedError("the connection was lost")
        self._spent = True
        super().open()

    def close(self) -> None:
        """Close the connection immediately, even while commands are running. This never raises."""
        self._spent = True
        close_stream(self.stream)
        self.client.close()


class _PinnedKeyPolicy(MissingHostKeyPolicy):
    """Accepts a host key only if it is pinned under the node's name. It runs before any credentials are sent."""

    def __init__(self, name: str, known: KnownHosts, progress: LoginProgress) -> None:
        self._name = name
        self._known = known
        self._progress = progress

    def missing_host_key(self, client: SSHClient, hostname: str, key: PKey) -> None:  # noqa: ARG002
        presented = HostKey(self._name, key.get_name(), key.get_base64())
        pinned_keys = self._known.keys(self._name)
        if not pinned_keys:
            raise HostKeyUnknownError(self._known)
        if self._known.revoked(self._name, presented):
            raise HostKeyChangedError(presented, self._known, revoked=True)
        if all(pinned.base64 != presented.base64 for pinned in pinned_keys):
            raise HostKeyChangedError(presented, self._known)
        self._progress.stage = LoginStage.LOGIN


def prefer_key_types(transport: Transport, key_types: Sequence[str]) -> None:
    """Make *transport* request host keys of *key_types* before other types, in the given order."""
    algorithms = [algorithm for key_type in key_types for algorithm in _SIGNATURES.get(key_type, (key_type,))]
    security = transport.get_security_options()
    security.key_types = _prefer(algorithms, security.key_types)


def _prefer(wanted: Sequence[str], offered: Sequence[str]) -> tuple[str, ...]:
    """Return the *offered* algorithms with those in *wanted* first, in the order of *wanted*."""
    found = [name for name in dict.fromkeys(wanted) if name in offered]
    return (*found, *(name for name in offered if name not in found))


_base = threading.local()


def _config() -> Config:
    """Return a separate configuration for one connection. Cloning is ten times faster than building a new one."""
    if not hasattr(_base, "config"):
        _base.config = Config(
            lazy=True, ssh_config=SSHConfig(), overrides={"load_ssh_configs": False, "runners": {"remote": NodeRunner}}
        )
    return _base.config.clone()
