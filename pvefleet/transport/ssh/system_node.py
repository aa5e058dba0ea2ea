"""A node that is reached with the system's ``ssh``: by the single file, and with ``transport = "openssh"``."""

from __future__ import annotations

import re
import shlex
import threading
import time
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import PurePosixPath

from pvefleet.core.errors import NodeError, PvefleetError, Unreachable, UnreachableReason
from pvefleet.core.inventory import Inventory, NodeEntry
from pvefleet.core.node import CommandResult, output_limit_error
from pvefleet.transport.addresses import addresses_from_peers
from pvefleet.transport.child_process import ChildProcess
from pvefleet.transport.debug_log import call_logged, log_action, run_logged
from pvefleet.transport.local_failure import cannot_start
from pvefleet.transport.ssh.failures import CommandErrors
from pvefleet.transport.ssh.jump_nodes import MAX_DETOURS, MAX_JUMP_NODES, JumpNodes, RejectedKey, start_connecting
from pvefleet.transport.ssh.known_hosts import KnownHosts, read
from pvefleet.transport.ssh.master import SshMaster, SshRoute
from pvefleet.transport.ssh.openssh import Hop, check_master_argv, via_master_argv
from pvefleet.transport.ssh.remote_command import KILL_AFTER, MAX_SESSIONS, SUDO_CHECK, SUDO_SECONDS, prepare_command
from pvefleet.transport.ssh.system_login import direct_routes, log_in
from pvefleet.transport.ssh.user_config import resolve_entry

_MARGIN = 1.0
"""Seconds allowed for the response to arrive."""
_SSH_FAILURE = 255
# ssh exits with 255 for its own failures, but so may the command. Only the marker proves that the output is complete.
_MARKED = 'mark=$1; shift; "$@"; printf "%s%s." "$mark" $?'
_REFUSED = re.compile(r"session request failed: (.*\w)")
_RETRY_SECONDS = 0.2


class _SessionRefusedError(Exception):
    """The node refused to open a session, so the command was not run."""


class SystemSshNode:
    """A node that connects when its first command is run and stays connected until it is closed.

    It behaves like :class:`~pvefleet.transport.ssh.node.SshNode`.

    Args:
        known: the trusted host keys. By default, the inventory's file is read at each login.
        peers: the nodes that may serve as jump hosts. By default there are none.
    """

    def __init__(
        self,
        entry: NodeEntry,
        inventory: Inventory,
        connect_seconds: float,
        *,
        sudo: bool = True,
        known: KnownHosts | None = None,
        peers: PeerGroup | None = None,
    ) -> None:
        self.entry = entry
        self.name = entry.name
        self.via = ""
        self.connecting = False
        """Whether a connection to one of the node's own addresses is being attempted."""
        self.untried = True
        self._inventory, self._seconds, self._known = inventory, connect_seconds, known
        self._peers = peers or PeerGroup()
        self._opening = threading.Lock()
        self._sessions = threading.BoundedSemaphore(MAX_SESSIONS)
        self._running: list[object] = []
        self._master: SshMaster | None = None
        self._failure: NodeError | None = None
        self._rejected_key = RejectedKey()
        self._unreported: NodeError | None = None
        self._closed = False
        self._sudo = sudo
        self._by_sudo = False

    @property
    def open_connection(self) -> SshMaster | None:
        """The connection if it is currently open, else None."""
        master = self._master
        return master if master and not master.ended.is_set() else None

    def connect_now(self) -> None:
        """Connect before the first command. That command reports a failure, instead of trying again."""
        try:
            self._connected(CommandErrors(self.name, "ssh", self._seconds))
        except NodeError as error:
            self._unreported = error

    def connect_in_background(self) -> None:
        """Start connecting in a background thread."""
        if self._unreported:
            return

        def connect() -> None:
            # The next command reports the error.
            with suppress(PvefleetError):
                self._connected(CommandErrors(self.name, "ssh", self._seconds))

        self.connecting, self.untried = True, False
        threading.Thread(target=connect, name=f"wake-{self.name}", daemon=True).start()

    def run(self, argv: tuple[str, ...], *, timeout: float, stdin: bytes = b"") -> CommandResult:
        """Run *argv* on the node; see :meth:`pvefleet.core.node.Node.run`."""
        command = CommandErrors(self.name, PurePosixPath(argv[0]).name, timeout)
        master = self._connected(command)
        return run_logged(self.name, argv, lambda: self._run(master, command, argv, stdin))

    def _run(self, master: SshMaster, command: CommandErrors, argv: tuple[str, ...], stdin: bytes) -> CommandResult:
        deadline = time.monotonic() + self._seconds
        if not self._sessions.acquire(timeout=self._seconds):
            raise command.no_session(f"{MAX_SESSIONS} commands are already running")
        self._running.append(command)
        try:
            retried = False
            while True:
                others_running = len(self._running) > 1
                try:
                    return self._run_via_master(master, command, argv, stdin)
                except _SessionRefusedError as refusal:
                    # With a low MaxSessions, a session becomes available shortly after another command has ended.
                    if (retried and not others_running) or time.monotonic() > deadline:
                        raise command.no_session(str(refusal)) from refusal
                retried = not others_running
                time.sleep(_RETRY_SECONDS)
        finally:
            self._running.remove(command)
            self._sessions.release()

    def close(self) -> None:
        """Close the connection. This never raises and may be called twice. The next command reconnects."""
        self._closed = True
        if master := self._master:
            self._drop(master)
        self._peers.release(self)

    def _drop(self, master: SshMaster) -> None:
        if self._master is master:
            self._master = None
        master.close()

    def _connected(self, command: CommandErrors) -> SshMaster:
        """Return the open connection. One caller opens it, and callers that wait for it share the result."""
        previous_failure = self._failure
        with self._opening:
            try:
                if master := self.open_connection:
                    return master
                if unreported := self._unreported:
                    self._unreported = None
                    raise unreported
                if self._master:
                    self._drop(self._master)
                    log_action(self.name, f"reuse route {self.via}", "error: the connection was lost", time.monotonic())
                    raise command.lost_before()
                if self._failure and self._failure is not previous_failure:
                    raise self._failure
                return self._connect()
            finally:
                self.connecting = False

    def _connect(self) -> SshMaster:
        self.connecting, self.untried, self._closed = True, False, False
        self.entry = entry = resolve_entry(self.entry)
        known = self._known or read(self._inventory.known_hosts)
        try:
            self._master = master = call_logged(
                self.name,
                "find route",
                lambda: log_in(entry, self._inventory, known, self._seconds, detours=self._detours),
                lambda opened: opened.via,
            )
        except NodeError as error:
            self._failure = error
            self._rejected_key.record(error)
            raise
        self._rejected_key.record(None)
        self.via, self._by_sudo = master.via, False
        if self._closed:
            self._drop(master)
        elif self._sudo and entry.user != "root":
            sudo_command = CommandErrors(self.name, "sudo", SUDO_SECONDS)
            sudo_result = call_logged(
                self.name,
                "check sudo",
                lambda: self._run(master, sudo_command, SUDO_CHECK, b""),
                lambda result: f"exit {result.exit}",
            )
            self._by_sudo = sudo_result.exit == 0
        return master

    def _detours(self) -> tuple[SshRoute, ...] | None:
        """Return routes through peers. The node now waits for its peers, so they must stop waiting for it."""
        self.connecting = False
        if not self._rejected_key.allows_detour():
            return None
        target = direct_routes(replace(self.entry, direct=True), self._inventory)[0].hops[-1]
        return self._peers.detours(self.entry, target)

    def _run_via_master(
        self, master: SshMaster, command: CommandErrors, argv: tuple[str, ...], stdin: bytes
    ) -> CommandResult:
        prepared, started = prepare_command(argv, command.seconds, sudo=self._by_sudo), time.monotonic()
        marked = shlex.join(("/bin/sh", "-c", _MARKED, "pvefleet", prepared.mark.decode()))
        end_marker, deadline = re.compile(re.escape(prepared.mark) + rb"(\d+)\."), started + command.seconds + _MARGIN
        try:
            child = ChildProcess(via_master_argv(master.socket, f"{marked} {prepared.line}"), stdin)
        except OSError as error:
            raise cannot_start("ssh", error) from error

        def was_sent() -> bool:
            return prepared.mark in master.sent_marks or bool(child.stdout_so_far) or child.exceeded_output_limit

        try:
            if not child.wait_until_done(min(deadline, started + max(self._seconds, _MARGIN))) and not was_sent():
                # Allow the whole connection timeout for opening the session, and then the command's own timeout.
                while not (was_sent() or child.wait_until_done(time.monotonic() + _RETRY_SECONDS)):
                    if time.monotonic() > started + self._seconds:
                        raise self._no_session(master, command, prepared.mark)
                deadline = time.monotonic() + command.seconds + _MARGIN
            if not (
                child.wait_until_done(deadline)
                or (not end_marker.search(child.stdout_so_far) and child.wait_until_done(deadline + KILL_AFTER))
            ):
                if child.exceeded_output_limit:
                    raise output_limit_error(self.name, command.program)
                match = end_marker.search(child.stdout_so_far)
                raise command.kept_open(int(match[1])) if match else self._overdue(master, command)
            ssh_result = child.result()
            if (match := end_marker.search(ssh_result.stdout)) is None:
                raise self._interrupted(master, command, prepared.mark, ssh_result)
        finally:
            child.abandon()
            master.sent_marks.discard(prepared.mark)
        stdout = ssh_result.stdout[: match.start()] + ssh_result.stdout[match.end() :]
        result = prepared.result(int(match[1]), stdout, ssh_result.stderr, time.monotonic() - started)
        if result is None:
            raise command.stopped()
        return result

    def _no_session(self, master: SshMaster, command: CommandErrors, mark: bytes) -> NodeError:
        """Give up a command that has not been sent. Only the log of a master that has exited proves that it was not."""
        master_responds = _finishes(check_master_argv(master.socket))
        self._drop(master)
        if not master.ended.wait(4 * _MARGIN) or mark in master.sent_marks:
            return command.frozen()
        return command.no_session() if master_responds else command.local_hang()

    def _overdue(self, master: SshMaster, command: CommandErrors) -> NodeError:
        """Return the error for an overdue command: either it cannot be killed, or the node has frozen."""
        # A responsive sshd rejects this unknown subsystem immediately, even if its shells are blocked.
        if _finishes(via_master_argv(master.socket, "pvefleet-probe", "-s")) and not master.ended.is_set():
            return command.unkillable()
        self._drop(master)
        return command.frozen()

    def _interrupted(self, master: SshMaster, command: CommandErrors, mark: bytes, result: CommandResult) -> Exception:
        without_output = result.exit == _SSH_FAILURE and not result.stdout
        if without_output and (refused := _REFUSED.search(result.error_text)) and mark not in master.sent_marks:
            return _SessionRefusedError(refused[1])
        if master.ended.wait(_MARGIN / 2):
            self._drop(master)
            if without_output and mark not in master.sent_marks:
                return command.lost_before()
        return command.lost(None if result.exit == _SSH_FAILURE else result.exit)


class PeerGroup(JumpNodes[SshMaster]):
    """The nodes of one command, which serve each other as jump hosts."""

    def detours(self, entry: NodeEntry, target: Hop) -> tuple[SshRoute, ...] | None:
        """Return routes to *entry*, with the login settings of *target*, through connected nodes of its cluster.

        Return an empty tuple while a possible jump node is still connecting, and None if no node can serve as one.
        """
        peers = self._peers_of(entry)
        if masters := [master for peer in peers if (master := peer.open_connection)]:
            config = target.config and replace(target.config, keeps_address=False, proxy="")
            routes = [
                SshRoute((*master.route.hops, replace(target, endpoint=address, config=config)), master.socket)
                for address in addresses_from_peers(entry)
                for master in masters[:MAX_JUMP_NODES]
            ]
            return tuple(routes[:MAX_DETOURS]) or None
        return () if start_connecting(peers) else None


def system_nodes(
    entries: Sequence[NodeEntry],
    inventory: Inventory,
    seconds: float,
    *,
    peers: Sequence[NodeEntry] = (),
    sudo: bool = True,
    known: KnownHosts | None = None,
) -> tuple[SystemSshNode, ...]:
    """Return a node for each entry. They serve each other as jump hosts, and so do those *peers* that use ``ssh``."""
    group, wanted = PeerGroup(), {entry.name for entry in entries}

    def node(entry: NodeEntry) -> SystemSshNode:
        return SystemSshNode(entry, inventory, seconds, sudo=sudo, known=known, peers=group)

    nodes = tuple(map(node, entries))
    group.set_jump_nodes(nodes, tuple(node(peer) for peer in peers if peer.openssh and peer.name not in wanted))
    return nodes


def find_working_hops(
    entry: NodeEntry, inventory: Inventory, peers: Sequence[NodeEntry], seconds: float
) -> tuple[Hop, ...]:
    """Return the hops of a route on which an interactive ``ssh`` can log in to *entry*. Raise NodeError if none."""
    (node,) = system_nodes((entry,), inventory, seconds, peers=peers, sudo=False)
    try:
        node.run(("true",), timeout=SUDO_SECONDS)
        master = node.open_connection
    except Unreachable as error:
        # An interactive ssh can still prompt for a passphrase or password.
        proxy_may_prompt = error.reason is UnreachableReason.GATEWAY and entry.openssh and entry.openssh.prompts
        if error.reason not in (UnreachableReason.KEY_FILE, UnreachableReason.AUTH_REJECTED) and not proxy_may_prompt:
            raise
        if not entry.direct:
            raise
        master = None
    finally:
        node.close()
    return (master.route if master else direct_routes(entry, inventory)[0]).hops


def _finishes(argv: tuple[str, ...]) -> bool:
    """Check whether a client of the master exits in time, whatever its result."""
    with suppress(OSError):
        probe = ChildProcess(argv, b"")
        try:
            return probe.wait_until_done(time.monotonic() + _MARGIN)
        finally:
            probe.abandon()
    return False
