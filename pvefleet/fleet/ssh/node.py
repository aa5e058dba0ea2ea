"""A node reached over SSH."""

from __future__ import annotations

import io
import threading
import time
from contextlib import suppress
from pathlib import PurePosixPath

from paramiko.ssh_exception import SSHException

from pvefleet.core.errors import NodeError
from pvefleet.core.inventory import NodeEntry
from pvefleet.core.node import CommandResult
from pvefleet.fleet.debug_log import log_action, run_logged
from pvefleet.fleet.ssh.connection import ConnectionDroppedError, NodeConnection
from pvefleet.fleet.ssh.dial import Deadline
from pvefleet.fleet.ssh.errors import run_failure
from pvefleet.fleet.ssh.failures import OVERRUN, Stage, Unanswered, unreachable
from pvefleet.fleet.ssh.identity import Identity, KeyFileError
from pvefleet.fleet.ssh.known_hosts import KnownHosts
from pvefleet.fleet.ssh.reach import Route, log_in
from pvefleet.fleet.ssh.routes import RouteFinder
from pvefleet.fleet.ssh.runner import NotRunError, OverdueError
from pvefleet.fleet.ssh.wire import BECOMES_ROOT, SESSIONS, SUDO_SECONDS, Request, request


class SshNode:
    """One node, connected to when the first command is run, and held open until closed.

    Several threads may run commands at the same time. A connection that is lost is reported once, by the command it was
    lost under or by the next one, which is then not run; only the command after that connects anew.

    Args:
        identity: what to log in with, or why that cannot be.
        connect_seconds: how long reaching it may take, over all ways.
        sudo: may it become root where the login is another one?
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
        """``address:port`` or ``address:port via PEER``; empty before the first contact."""
        self.coming = False
        """Is it being reached at one of its own addresses right now?"""
        self._identity = identity
        self._known = known
        self._finder = finder
        self._seconds = connect_seconds
        self._opening = threading.Lock()
        self._sessions = threading.BoundedSemaphore(SESSIONS)
        self._connection: NodeConnection | None = None
        self._ended = 0
        self._failure: NodeError | None = None
        self._shut = False
        self._may_sudo = sudo and entry.user != "root"
        self._by_sudo = False

    @property
    def standing(self) -> NodeConnection | None:
        """Its connection, if it is open right now."""
        connection = self._connection
        return connection if connection is not None and connection.is_connected else None

    @property
    def untried(self) -> bool:
        """Has nobody tried to reach it yet?"""
        return self._ended == 0 and not self._opening.locked()

    def wake(self) -> None:
        """Start reaching it at its own addresses, in a thread of its own."""

        def arrive() -> None:
            with suppress(NodeError):
                self._connected()

        self.coming = True
        threading.Thread(target=arrive, name=f"wake-{self.name}", daemon=True).start()

    def run(self, argv: tuple[str, ...], *, timeout: float, stdin: bytes = b"") -> CommandResult:
        """Run *argv* there; see :meth:`pvefleet.core.node.Node.run`.

        A program that does not exist or may not be executed is a result with exit 127 or 126, as a shell has it.
        """
        program = PurePosixPath(argv[0]).name
        try:
            connection = self._connected()
        except ConnectionDroppedError as error:
            log_action(self.name, f"reuse route {self.via}", "error: the connection was lost", time.monotonic())
            raise run_failure(self.name, program, error, seconds=timeout, dropped=True) from error
        return run_logged(self.name, argv, lambda: self._run(connection, argv, timeout, stdin))

    def _run(self, connection: NodeConnection, argv: tuple[str, ...], timeout: float, stdin: bytes) -> CommandResult:
        program = PurePosixPath(argv[0]).name
        prepared = request(argv, timeout, sudo=self._by_sudo)
        if not self._sessions.acquire(timeout=self._seconds):
            busy = NotRunError(f"{SESSIONS} commands are already running", refused=True)
            raise run_failure(self.name, program, busy, seconds=timeout, dropped=False)
        try:
            answer = _answer(connection, prepared, stdin)
        except (SSHException, OSError, EOFError) as error:
            raise self._lost(connection, program, error, timeout) from error
        finally:
            self._sessions.release()
        if answer is None:
            raise Unanswered(self.name, program, timeout).stopped()
        return answer

    def close(self) -> None:
        """Hang up. Never raises; may be called twice; the next command connects anew."""
        self._shut = True
        connection, self._connection = self._connection, None
        if connection is not None:
            connection.close()
        self._finder.leave(self)

    def _connected(self) -> NodeConnection:
        """Return the open connection; if there was none yet, one caller opens it and the others wait for that."""
        deadline, seen = Deadline.after(self._seconds), self._ended
        if (standing := self.standing) is not None:
            return standing
        if not self._opening.acquire(timeout=self._seconds):
            raise unreachable(self.name, [("", OVERRUN[Stage.CONNECTING])])
        try:
            connection = self._connection
            if connection is not None and connection.is_connected:
                return connection
            if connection is not None:
                self._connection = None
                raise ConnectionDroppedError("the connection was lost")
            if self._ended != seen and self._failure is not None:
                raise self._failure
            self._connection = connection = self._reach(deadline)
            return connection
        finally:
            self._opening.release()

    def _reach(self, deadline: Deadline) -> NodeConnection:
        self._shut = False
        self.coming = True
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
            self._by_sudo = self._may_sudo and self._becomes_root(connection)
        except NodeError as error:
            self._failure = error
            raise
        finally:
            self._ended += 1
            self.coming = False
        if self._shut:
            connection.close()
        return connection

    def _becomes_root(self, connection: NodeConnection) -> bool:
        """May this login, which is not root's, become root without a password? Where not, it works as who it is."""
        started = time.monotonic()
        try:
            answer = _answer(connection, request(BECOMES_ROOT, SUDO_SECONDS), b"")
        except (SSHException, OSError, EOFError) as error:
            connection.close()
            log_action(self.name, "check sudo", "error: the connection was lost", started)
            raise run_failure(self.name, "sudo", error, seconds=SUDO_SECONDS, dropped=True) from error
        log_action(self.name, "check sudo", "error: timed out" if answer is None else f"exit {answer.exit}", started)
        return answer is not None and answer.exit == 0

    def _detours(self) -> tuple[Route, ...] | None:
        """Its own addresses are used up: from now on it waits for others, so that nobody should wait for it."""
        self.coming = False
        return self._finder.detours(self.entry)

    def _lost(self, connection: NodeConnection, program: str, error: BaseException, seconds: float) -> NodeError:
        dropped = not connection.is_connected
        mute = isinstance(error, OverdueError) and not error.alive
        unanswered = isinstance(error, NotRunError) and not error.refused
        if dropped or mute or unanswered:
            if self._connection is connection:
                self._connection = None
            connection.close()
        return run_failure(self.name, program, error, seconds=seconds, dropped=dropped)


def _answer(connection: NodeConnection, prepared: Request, stdin: bytes) -> CommandResult | None:
    """Run a line that is ready to be sent; None where it was stopped at its limit."""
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
