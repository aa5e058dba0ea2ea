"""A node that is reached over SSH with Fabric and paramiko."""

from __future__ import annotations

import io
import threading
import time
from contextlib import suppress
from pathlib import PurePosixPath

from paramiko.ssh_exception import SSHException

from pvefleet.core.errors import LocalFailure, NodeError
from pvefleet.core.inventory import NodeEntry
from pvefleet.core.node import CommandResult
from pvefleet.transport.debug_log import log_action, run_logged
from pvefleet.transport.ssh.connection import ConnectionDroppedError, NodeConnection
from pvefleet.transport.ssh.dial import Deadline
from pvefleet.transport.ssh.errors import run_failure
from pvefleet.transport.ssh.failures import TIMEOUT_FAILURES, CommandErrors, LoginStage, unreachable
from pvefleet.transport.ssh.identity import Identity, KeyFileError
from pvefleet.transport.ssh.jump_nodes import RejectedKey
from pvefleet.transport.ssh.known_hosts import KnownHosts
from pvefleet.transport.ssh.remote_command import MAX_SESSIONS, SUDO_CHECK, SUDO_SECONDS, RemoteCommand, prepare_command
from pvefleet.transport.ssh.route_race import Route, log_in
from pvefleet.transport.ssh.routes import RouteFinder
from pvefleet.transport.ssh.runner import NotRunError, OverdueError


class SshNode:
    """A node that connects when its first command is run and stays connected until it is closed.

    Several threads may run commands at the same time. A lost connection is reported once: by the command that was
    running, or else by the next command, which is then not run. Only the command after that reconnects.

    Args:
        identity: the login credentials, or the error that occurred while loading them.
        connect_seconds: the connection timeout, for all routes together.
        sudo: run commands through sudo if the login user is not root.
    """

    def __init__(
        self,
        entry: NodeEntry,
        *,
        identity: Identity | KeyFileError,
        known: KnownHosts,
        finder: RouteFinder,
        connect_seconds: float,
        sudo: bool,
    ) -> None:
        self.entry = entry
        self.name = entry.name
        self.via = ""
        """The route in use: ``address:port`` or ``address:port via PEER``. Empty before the first connection."""
        self.connecting = False
        """Whether a connection to one of the node's own addresses is being attempted."""
        self._identity = identity
        self._known = known
        self._finder = finder
        self._seconds = connect_seconds
        self._opening = threading.Lock()
        self._sessions = threading.BoundedSemaphore(MAX_SESSIONS)
        self._connection: NodeConnection | None = None
        self._finished_attempts = 0
        self._failure: NodeError | None = None
        self._rejected_key = RejectedKey()
        self._closed = False
        self._may_sudo = sudo and entry.user != "root"
        self._by_sudo = False

    @property
    def open_connection(self) -> NodeConnection | None:
        """The connection if it is currently open, else None."""
        connection = self._connection
        return connection if connection is not None and connection.is_connected else None

    @property
    def untried(self) -> bool:
        """Whether no connection attempt has been started yet."""
        return self._finished_attempts == 0 and not self._opening.locked()

    def connect_in_background(self) -> None:
        """Start connecting to the node's own addresses in a background thread."""

        def connect() -> None:
            with suppress(NodeError, LocalFailure):
                self._connected()

        self.connecting = True
        threading.Thread(target=connect, name=f"wake-{self.name}", daemon=True).start()

    def run(self, argv: tuple[str, ...], *, timeout: float, stdin: bytes = b"") -> CommandResult:
        """Run *argv* on the node; see :meth:`pvefleet.core.node.Node.run`.

        As in a shell, a missing program gives exit status 127, and a program that is not executable gives 126.
        """
        command = CommandErrors(self.name, PurePosixPath(argv[0]).name, timeout)
        try:
            connection = self._connected()
        except ConnectionDroppedError as error:
            log_action(self.name, f"reuse route {self.via}", "error: the connection was lost", time.monotonic())
            raise command.lost_before() from error
        return run_logged(self.name, argv, lambda: self._run(connection, command, argv, stdin))

    def _run(
        self, connection: NodeConnection, command: CommandErrors, argv: tuple[str, ...], stdin: bytes
    ) -> CommandResult:
        prepared = prepare_command(argv, command.seconds, sudo=self._by_sudo)
        if not self._sessions.acquire(timeout=self._seconds):
            raise command.no_session(f"{MAX_SESSIONS} commands are already running")
        try:
            result = _run_request(connection, prepared, stdin)
        except (SSHException, OSError, EOFError) as error:
            raise self._command_failure(connection, command, error) from error
        finally:
            self._sessions.release()
        if result is None:
            raise command.stopped()
        return result

    def close(self) -> None:
        """Close the connection. This never raises and may be called twice. The next command reconnects."""
        self._closed = True
        connection, self._connection = self._connection, None
        if connection is not None:
            connection.close()
        self._finder.release(self)

    def _connected(self) -> NodeConnection:
        """Return the open connection. If there is none yet, one caller opens it while the others wait."""
        deadline, attempts_before = Deadline.after(self._seconds), self._finished_attempts
        if (open_connection := self.open_connection) is not None:
            return open_connection
        if not self._opening.acquire(timeout=self._seconds):
            raise unreachable(self.name, [("", TIMEOUT_FAILURES[LoginStage.CONNECTING])])
        try:
            connection = self._connection
            if connection is not None and connection.is_connected:
                return connection
            if connection is not None:
                self._connection = None
                raise ConnectionDroppedError("the connection was lost")
            if self._finished_attempts != attempts_before and self._failure is not None:
                raise self._failure
            self._connection = connection = self._connect(deadline)
            return connection
        finally:
            self._opening.release()

    def _connect(self, deadline: Deadline) -> NodeConnection:
        self._closed = False
        self.connecting = True
        self._failure = None
        try:
            connection, self.via = log_in(
                self.entry,
                self._identity,
                self._known,
                self._finder.direct(self.entry),
                deadline,
                channel_seconds=self._seconds,
                detours=self._detours,
            )
            self._by_sudo = self._may_sudo and self._can_sudo(connection)
        except NodeError as error:
            self._failure = error
            raise
        finally:
            self._rejected_key.record(self._failure)
            self._finished_attempts += 1
            self.connecting = False
        if self._closed:
            connection.close()
        return connection

    def _can_sudo(self, connection: NodeConnection) -> bool:
        """Check whether the non-root login user has passwordless sudo. If not, commands run as that user."""
        started = time.monotonic()
        try:
            result = _run_request(connection, prepare_command(SUDO_CHECK, SUDO_SECONDS), b"")
        except (SSHException, OSError, EOFError) as error:
            connection.close()
            log_action(self.name, "check sudo", "error: the connection was lost", started)
            raise run_failure(CommandErrors(self.name, "sudo", SUDO_SECONDS), error, dropped=True) from error
        log_action(self.name, "check sudo", "error: timed out" if result is None else f"exit {result.exit}", started)
        return result is not None and result.exit == 0

    def _detours(self) -> tuple[Route, ...] | None:
        """Return routes through peers. The node now waits for its peers, so they must stop waiting for it."""
        self.connecting = False
        return self._finder.detours(self.entry) if self._rejected_key.allows_detour() else None

    def _command_failure(self, connection: NodeConnection, command: CommandErrors, error: BaseException) -> NodeError:
        dropped = not connection.is_connected
        frozen = isinstance(error, OverdueError) and not error.alive
        unanswered = isinstance(error, NotRunError) and not error.refused
        if dropped or frozen or unanswered:
            if self._connection is connection:
                self._connection = None
            connection.close()
        return run_failure(command, error, dropped=dropped)


def _run_request(connection: NodeConnection, prepared: RemoteCommand, stdin: bytes) -> CommandResult | None:
    """Run the *prepared* command line. Return None if the node stopped the command at its timeout."""
    result = connection.run(
        prepared.line,
        in_stream=io.BytesIO(stdin),
        timeout=prepared.seconds,
        hide=True,
        warn=True,
        pty=False,
        echo=False,
        dry=False,
        encoding="utf-8",
    )
    return prepared.result(result.exited, result.stdout_bytes, result.stderr_bytes, result.seconds)
