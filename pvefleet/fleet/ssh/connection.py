"""Fabric's Connection with everything it leaves open closed: host keys, keys offered, timeouts, reconnecting."""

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
from pvefleet.fleet.ssh.dial import Deadline, Progress, hang_up, tune
from pvefleet.fleet.ssh.failures import Stage
from pvefleet.fleet.ssh.identity import Identity
from pvefleet.fleet.ssh.known_hosts import HostKey, KnownHosts
from pvefleet.fleet.ssh.runner import NodeRunner

logging.getLogger("paramiko").addHandler(logging.NullHandler())

_SIGNATURES = {"ssh-rsa": ("rsa-sha2-512", "rsa-sha2-256")}
"""Type of a key to the algorithms that are used with it, where they have other names."""
_FAST_CIPHERS = ("aes128-gcm@openssh.com", "aes256-gcm@openssh.com")
"""They encrypt and authenticate in one pass: paramiko's own first choice takes half as long again for long outputs."""


class HostKeyUnknownError(SSHException):
    """Nothing is pinned under the node's name."""

    def __init__(self, known: KnownHosts) -> None:
        super().__init__("host key unknown")
        self.known = known


class HostKeyChangedError(SSHException):
    """The node shows another key than the one pinned, or one that was taken back (*revoked*)."""

    def __init__(self, shown: HostKey, known: KnownHosts, *, revoked: bool = False) -> None:
        super().__init__("host key changed")
        self.shown = shown
        self.known = known
        self.revoked = revoked


class ConnectionDroppedError(SSHException):
    """The connection was lost since it was opened. It is never reopened behind anybody's back."""


class NodeConnection(Connection):  # type: ignore[misc]
    """One login on one node, over a *stream* to its sshd. Opened once; when it is lost, it stays lost.

    Fabric's own configuration files and ssh_config are not read: hosts.toml alone says how a node is reached.
    *channel_seconds* is how long opening a command channel may take.
    """

    _spent: bool

    def __init__(
        self, endpoint: Endpoint, user: str, stream: socket.socket | Channel, *, channel_seconds: float
    ) -> None:
        super().__init__(
            endpoint.host, user=user, port=endpoint.port, config=_config(), gateway=False, forward_agent=False
        )
        self._set(stream=stream, channel_seconds=channel_seconds, _spent=False)
        # Fabric's own would trust any host: nothing is trusted before `login` knows what is pinned.
        self.client.set_missing_host_key_policy(RejectPolicy())

    def login(self, name: str, identity: Identity, known: KnownHosts, deadline: Deadline, progress: Progress) -> None:
        """Speak SSH over the stream: greeting, host key (pinned under *name*), authentication, in this order.

        Raises:
            SSHException, OSError, EOFError, KeyFileError: see :mod:`pvefleet.fleet.ssh.errors`, which knows them all.
        """
        progress.stage = Stage.GREETING
        left = max(0.1, deadline.left)
        # A key that is pinned is asked for first.
        pinned = known.key_types(name)

        def transport(stream: Any, **options: Any) -> Transport:
            tune(stream)
            made = Transport(stream, **options)
            made.handshake_timeout = left
            security = made.get_security_options()
            prefer_key_types(made, pinned)
            security.ciphers = _first(_FAST_CIPHERS, security.ciphers)
            progress.transport = made
            return made

        self.client.set_missing_host_key_policy(_Pinned(name, known, progress))
        with identity.offered() as key:
            self.connect_kwargs = {
                "sock": self.stream,
                "pkey": key,
                "key_filename": [str(file) for file in identity.files],
                "allow_agent": key is None,
                "look_for_keys": False,
                "timeout": left,
                "banner_timeout": left,
                "auth_timeout": left,
                "channel_timeout": self.channel_seconds,
                "transport_factory": transport,
            }
            self.open()

    def open(self) -> None:
        """Log in, the first time; afterwards only check that the connection still stands."""
        if self.is_connected:
            return
        if self._spent:
            raise ConnectionDroppedError("the connection was lost")
        self._spent = True
        super().open()

    def close(self) -> None:
        """Hang up at once, whatever is under way. Never raises."""
        self._spent = True
        hang_up(self.stream)
        self.client.close()


class _Pinned(MissingHostKeyPolicy):
    """Accepts a host key only if it is pinned under the node's name. Asked before anything secret is sent."""

    def __init__(self, name: str, known: KnownHosts, progress: Progress) -> None:
        self._name = name
        self._known = known
        self._progress = progress

    def missing_host_key(self, client: SSHClient, hostname: str, key: PKey) -> None:  # noqa: ARG002
        shown = HostKey(self._name, key.get_name(), key.get_base64())
        pinned = self._known.keys(self._name)
        if not pinned:
            raise HostKeyUnknownError(self._known)
        if self._known.revoked(self._name, shown):
            raise HostKeyChangedError(shown, self._known, revoked=True)
        if all(known.base64 != shown.base64 for known in pinned):
            raise HostKeyChangedError(shown, self._known)
        self._progress.stage = Stage.LOGIN


def prefer_key_types(transport: Transport, key_types: Sequence[str]) -> None:
    """Make *transport* ask for a host key of one of these types before any other, in their order."""
    algorithms = [algorithm for key_type in key_types for algorithm in _SIGNATURES.get(key_type, (key_type,))]
    security = transport.get_security_options()
    security.key_types = _first(algorithms, security.key_types)


def _first(wanted: Sequence[str], offered: Sequence[str]) -> tuple[str, ...]:
    """Order the algorithms on offer so that those of *wanted* come first, in their order."""
    found = [name for name in dict.fromkeys(wanted) if name in offered]
    return (*found, *(name for name in offered if name not in found))


_base = threading.local()


def _config() -> Config:
    """A configuration of its own for each connection; cloning one is ten times cheaper than building one."""
    if not hasattr(_base, "config"):
        _base.config = Config(
            lazy=True, ssh_config=SSHConfig(), overrides={"load_ssh_configs": False, "runners": {"remote": NodeRunner}}
        )
    return _base.config.clone()
