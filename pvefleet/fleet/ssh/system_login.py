"""Log in with the system's ``ssh``: one master process per node, which exits with pvefleet even if that is killed."""

from __future__ import annotations

import os
import queue
import subprocess
import tempfile
import threading
import time
from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import replace
from math import ceil
from pathlib import Path

from pvefleet.core.errors import UnreachableReason as Reason
from pvefleet.core.inventory import GatewayEntry, Inventory, NodeEntry
from pvefleet.core.program import PROGRAM
from pvefleet.fleet.addresses import direct_addresses
from pvefleet.fleet.debug_log import log_action
from pvefleet.fleet.local import LocalNode
from pvefleet.fleet.ssh.failures import (
    CONNECTION_REFUSED,
    FINAL_REASONS,
    KEY_REJECTED,
    REVOKED_KEY_HINT,
    TIMEOUT_FAILURES,
    LoginFailure,
    LoginStage,
    unreachable,
)
from pvefleet.fleet.ssh.known_hosts import HostKey
from pvefleet.fleet.ssh.openssh import Hop, hops_to, master_argv

_HEAD_START = 0.5
"""Seconds for which an address is tried alone before the next address is tried as well."""

# The wrapper's standard input is a pipe from pvefleet, which also reaches end of file if pvefleet is killed.
_MASTER_WRAPPER = 'folder=$1; shift; "$@" </dev/null & exec 2>/dev/null; read -r _; rm -rf "$folder"; kill 0'

_STAGES = {
    "debug1: Connecting to ": LoginStage.CONNECTING,
    "debug1: Executing proxy command": LoginStage.GATEWAY,
    "debug1: Connection established": LoginStage.GREETING,
    "debug1: SSH2_MSG_NEWKEYS received": LoginStage.LOGIN,
}
_READY = "debug1: Entering interactive session"
_FAILURE_PATTERNS = {
    "HOST IDENTIFICATION HAS CHANGED": LoginFailure(
        Reason.HOST_KEY_CHANGED,
        "SSH host key does not match the trusted key",
        f"another host may be using this address. If {{node}} was reinstalled: {PROGRAM} -H {{node}} cluster.trust",
    ),
    "REVOKED HOST KEY": LoginFailure(Reason.HOST_KEY_CHANGED, "SSH host key is revoked", REVOKED_KEY_HINT),
    "Host key verification failed": LoginFailure(Reason.HOST_KEY_UNKNOWN, "its SSH host key is not trusted yet"),
    "Permission denied (": KEY_REJECTED,
    "Could not resolve": LoginFailure(Reason.NAME, "cannot resolve the host name"),
    "Connection refused": CONNECTION_REFUSED,
    "Connection timed out": TIMEOUT_FAILURES[LoginStage.CONNECTING],
}
"""Maps text in the error output of ssh to the failure that it indicates."""


class SshMaster:
    """An ``ssh`` master process that logs in and then carries the commands.

    *heard* is called when the login has succeeded or failed.
    """

    def __init__(self, hops: Sequence[Hop], known_hosts: Path, on_result: Callable[[SshMaster], None]) -> None:
        self.via = str(hops[-1].endpoint) + "".join(f" via {stop.name}" for stop in hops[:-1])
        self.stage = LoginStage.RESOLVING
        self.ready = False
        self.started = time.monotonic()
        self.ended = threading.Event()
        self._error_lines: deque[str] = deque(maxlen=40)
        # Prefer /run, because the disk may be full.
        directory = tempfile.mkdtemp(prefix="pvefleet-ssh.", dir="/run" if os.access("/run", os.W_OK) else None)
        self.socket = Path(directory, "master")
        argv = (
            "/bin/sh",
            "-c",
            _MASTER_WRAPPER,
            "pvefleet-ssh",
            directory,
            *master_argv(hops, known_hosts, self.socket),
        )
        self._process = subprocess.Popen(
            argv, stdin=subprocess.PIPE, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, start_new_session=True
        )
        threading.Thread(target=self._listen, args=(on_result,), name=f"ssh-{hops[-1].name}", daemon=True).start()

    def close(self) -> None:
        """Close the connection. This may be called twice."""
        assert self._process.stdin is not None
        self._process.stdin.close()

    @property
    def failure(self) -> LoginFailure:
        """The reason why the login has not succeeded."""
        if not self.ended.is_set():
            return TIMEOUT_FAILURES[self.stage]
        last = self._error_lines[-1] if self._error_lines else "ssh exited without a message"
        if self.stage is LoginStage.GATEWAY:
            return LoginFailure(
                Reason.GATEWAY, f"cannot connect through the SSH gateway: {next(iter(self._error_lines), last)}"
            )
        for pattern, failure in _FAILURE_PATTERNS.items():
            if any(pattern in line for line in self._error_lines):
                return failure
        if self.stage is LoginStage.RESOLVING:
            return LoginFailure(Reason.NOT_TRIED, f"ssh failed before connecting: {last}")
        if self.stage is LoginStage.CONNECTING:
            return LoginFailure(Reason.NO_ROUTE, f"cannot connect: {last.rpartition(': ')[2]}")
        when = "during" if self.stage is LoginStage.LOGIN else "before"
        return LoginFailure(Reason.CLOSED, f"SSH connection closed {when} authentication")

    def _listen(self, on_result: Callable[[SshMaster], None]) -> None:
        with self._process as process:
            for line in (raw_line.decode(errors="replace").strip() for raw_line in process.stderr or ()):
                self.stage = next((stage for prefix, stage in _STAGES.items() if line.startswith(prefix)), self.stage)
                if line.startswith(_READY):
                    self.ready = True
                    on_result(self)
                elif not line.startswith(("debug1:", "OpenSSH_")):
                    self._error_lines.append(line)
            self.ended.set()
            if not self.ready:
                on_result(self)


def log_in(entry: NodeEntry, inventory: Inventory, seconds: float) -> SshMaster:
    """Return the first master that logs in at one of the node's addresses. Raise Unreachable if none does."""
    jump_hosts = hops_to(entry.gateway, inventory, {}) if entry.gateway else ()
    target = Hop(entry.name, entry.endpoint, entry.user, entry.identity, entry.host_keys)
    waiting, deadline = deque(direct_addresses(entry)), time.monotonic() + seconds
    finished: queue.SimpleQueue[SshMaster] = queue.SimpleQueue()
    tried: list[SshMaster] = []
    running: list[SshMaster] = []
    try:
        while (waiting or running) and (remaining := deadline - time.monotonic()) > 0:
            # Once an attempt is authenticating, the other addresses would only lead to the same sshd.
            if waiting and all(master.stage is not LoginStage.LOGIN for master in running):
                hops = (*jump_hosts, replace(target, endpoint=waiting.popleft()))
                running.append(SshMaster(hops, inventory.known_hosts, finished.put))
                tried.append(running[-1])
            try:
                master = finished.get(timeout=min(remaining, _HEAD_START))
            except queue.Empty:
                continue
            running.remove(master)
            result = "connected" if master.ready else f"error: {master.failure.text}"
            log_action(entry.name, f"connect {master.via}", result, master.started)
            if master.ready:
                return master
            if master.failure.reason in FINAL_REASONS:
                break
        raise unreachable(entry.name, [(master.via, master.failure) for master in tried])
    except OSError as error:
        raise unreachable(entry.name, [("", LoginFailure(Reason.NOT_TRIED, f"cannot start ssh: {error}"))]) from error
    finally:
        for unfinished in running:
            result = "abandoned" if time.monotonic() < deadline else f"error: {unfinished.failure.text}"
            log_action(entry.name, f"connect {unfinished.via}", result, unfinished.started)
            unfinished.close()


def scan_host_key(entry: NodeEntry | GatewayEntry, seconds: float, pinned: Sequence[HostKey] = ()) -> HostKey:
    """Return a host key of *entry*: the key that its cluster knows, a *pinned* key, or the key that ssh prefers."""
    endpoint = entry.endpoint
    argv = ("ssh-keyscan", "-T", str(ceil(seconds)), "-p", str(endpoint.port), "--", endpoint.host)
    lines = LocalNode(entry.name).run(argv, timeout=seconds + 2).text.splitlines()
    offered = [fields[1:] for fields in map(str.split, lines) if len(fields) == 3 and fields[0] != "#"]
    if not offered:
        raise unreachable(entry.name, [(str(endpoint), TIMEOUT_FAILURES[LoginStage.CONNECTING])])
    known = entry.host_keys if isinstance(entry, NodeEntry) else ()
    pins = [[pin.type, pin.base64] for pin in pinned]
    kind, key = max(
        offered, key=lambda fields: (" ".join(fields) in known, fields in pins, fields[0] == "ssh-ed25519", fields)
    )
    return HostKey(entry.name, kind, key)
