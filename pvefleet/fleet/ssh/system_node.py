"""A node that is reached with the system's ``ssh``. The single file uses this, because it has no SSH library."""

from __future__ import annotations

import re
import shlex
import threading
import time
from contextlib import suppress
from pathlib import PurePosixPath

from pvefleet.core.errors import NodeError
from pvefleet.core.inventory import Inventory, NodeEntry
from pvefleet.core.node import CommandResult, output_limit_error
from pvefleet.fleet.child_process import ChildProcess
from pvefleet.fleet.debug_log import call_logged, log_action, run_logged
from pvefleet.fleet.ssh.failures import CommandErrors
from pvefleet.fleet.ssh.openssh import via_master_argv
from pvefleet.fleet.ssh.remote_command import KILL_AFTER, MAX_SESSIONS, SUDO_CHECK, SUDO_SECONDS, prepare_command
from pvefleet.fleet.ssh.system_login import SshMaster, log_in

_MARGIN = 1.0
"""Seconds allowed for the response to arrive."""
_SSH_FAILURE = 255
# ssh exits with 255 for its own failures, but so may the command. Only the marker proves that the output is complete.
_MARKED = 'mark=$1; shift; "$@"; printf "%s%s." "$mark" $?'
_REFUSED = re.compile(r"session request failed: (.*\w)")


class SystemSshNode:
    """A node that connects when its first command is run and stays connected until it is closed.

    It behaves like :class:`~pvefleet.fleet.ssh.node.SshNode`, but never connects through another node.
    """

    def __init__(self, entry: NodeEntry, inventory: Inventory, connect_seconds: float, *, sudo: bool = True) -> None:
        self.name = entry.name
        self.via = ""
        self._entry, self._inventory, self._seconds = entry, inventory, connect_seconds
        self._opening = threading.Lock()
        self._sessions = threading.BoundedSemaphore(MAX_SESSIONS)
        self._master: SshMaster | None = None
        self._failure: NodeError | None = None
        self._may_sudo = sudo and entry.user != "root"
        self._by_sudo = False

    @property
    def open_connection(self) -> SshMaster | None:
        """The connection if it is currently open, else None."""
        master = self._master
        return master if master and not master.ended.is_set() else None

    def run(self, argv: tuple[str, ...], *, timeout: float, stdin: bytes = b"") -> CommandResult:
        """Run *argv* on the node; see :meth:`pvefleet.core.node.Node.run`."""
        command = CommandErrors(self.name, PurePosixPath(argv[0]).name, timeout)
        master = self._connected(command)
        return run_logged(self.name, argv, lambda: self._run(master, command, argv, stdin))

    def _run(self, master: SshMaster, command: CommandErrors, argv: tuple[str, ...], stdin: bytes) -> CommandResult:
        if not self._sessions.acquire(timeout=self._seconds):
            raise command.no_session(f"{MAX_SESSIONS} commands are already running")
        try:
            return self._run_via_master(master, command, argv, stdin)
        finally:
            self._sessions.release()

    def close(self) -> None:
        """Close the connection. This never raises and may be called twice. The next command reconnects."""
        if master := self._master:
            self._drop(master)

    def _drop(self, master: SshMaster) -> None:
        if self._master is master:
            self._master = None
        master.close()

    def _connected(self, command: CommandErrors) -> SshMaster:
        """Return the open connection. One caller opens it, and callers that wait for it share the result."""
        previous_failure = self._failure
        with self._opening:
            if master := self.open_connection:
                return master
            if self._master:
                self.close()
                log_action(self.name, f"reuse route {self.via}", "error: the connection was lost", time.monotonic())
                raise command.lost_before()
            if self._failure and self._failure is not previous_failure:
                raise self._failure
            try:
                self._master = master = call_logged(
                    self.name,
                    "find route",
                    lambda: log_in(self._entry, self._inventory, self._seconds),
                    lambda opened: opened.via,
                )
            except NodeError as error:
                self._failure = error
                raise
            self.via, self._by_sudo = master.via, False
            if self._may_sudo:
                sudo_command = CommandErrors(self.name, "sudo", SUDO_SECONDS)
                sudo_result = call_logged(
                    self.name,
                    "check sudo",
                    lambda: self._run_via_master(master, sudo_command, SUDO_CHECK, b""),
                    lambda result: f"exit {result.exit}",
                )
                self._by_sudo = sudo_result.exit == 0
            return master

    def _run_via_master(
        self, master: SshMaster, command: CommandErrors, argv: tuple[str, ...], stdin: bytes
    ) -> CommandResult:
        prepared, started = prepare_command(argv, command.seconds, sudo=self._by_sudo), time.monotonic()
        marked = shlex.join(("/bin/sh", "-c", _MARKED, "pvefleet", prepared.mark.decode()))
        end_marker, deadline = re.compile(re.escape(prepared.mark) + rb"(\d+)\."), started + command.seconds + _MARGIN
        try:
            child = ChildProcess(via_master_argv(master.socket, f"{marked} {prepared.line}"), stdin)
        except OSError as error:
            raise command.no_session(f"cannot start ssh: {error.strerror}") from error
        try:
            if not (
                child.wait_until_done(deadline)
                or (not end_marker.search(child.stdout_so_far) and child.wait_until_done(deadline + KILL_AFTER))
            ):
                if child.exceeded_output_limit:
                    raise output_limit_error(self.name, command.program)
                match = end_marker.search(child.stdout_so_far)
                raise command.kept_open(int(match[1])) if match else self._overdue(master, command)
            ssh_result = child.result()
        finally:
            child.abandon()
        if (match := end_marker.search(ssh_result.stdout)) is None:
            raise self._interrupted(master, command, ssh_result)
        stdout = ssh_result.stdout[: match.start()] + ssh_result.stdout[match.end() :]
        result = prepared.result(int(match[1]), stdout, ssh_result.stderr, time.monotonic() - started)
        if result is None:
            raise command.stopped()
        return result

    def _overdue(self, master: SshMaster, command: CommandErrors) -> NodeError:
        """Return the error for an overdue command: either it cannot be killed, or the node has frozen."""
        with suppress(OSError):
            # A responsive sshd rejects this unknown subsystem immediately, even if its shells are blocked.
            probe = ChildProcess(via_master_argv(master.socket, "pvefleet-probe", "-s"), b"")
            try:
                if probe.wait_until_done(time.monotonic() + _MARGIN) and not master.ended.is_set():
                    return command.unkillable()
            finally:
                probe.abandon()
        self._drop(master)
        return command.frozen()

    def _interrupted(self, master: SshMaster, command: CommandErrors, result: CommandResult) -> NodeError:
        if master.ended.wait(_MARGIN / 2):
            self._drop(master)
        elif result.exit == _SSH_FAILURE and not result.stdout and (refused := _REFUSED.search(result.error_text)):
            return command.no_session(refused[1])
        return command.lost(None if result.exit == _SSH_FAILURE else result.exit)
