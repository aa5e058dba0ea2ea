"""All I/O of the emergency job on its node. This source is sent to the nodes; use only the standard library.

Any program may hang, and so may /etc/pve. Programs therefore run in the background with a timeout, and this process
never opens a path in /etc/pve.
"""

from __future__ import annotations

import json
import os
import re
import signal
import socket
import subprocess
import threading
import time
from collections.abc import Callable, Sequence
from concurrent.futures import Future
from contextlib import suppress
from pathlib import Path
from typing import Any, TypeVar

from pvefleet.core.node_runtime.durable_files import replace_file, sync_path

T = TypeVar("T")
FAILED = -1
"""The exit status of a program that could not be started or has timed out."""
_SOCKET_SECONDS = 2.0
_UPGRADE_PROGRAMS = frozenset({"dpkg", "apt", "apt-get"})


class Host:
    """The node. Methods that access files ignore errors, because the job must go on without a writable disk."""

    def __init__(self, root: str = "/") -> None:
        self._root = Path(root)

    def monotonic(self) -> float:
        """Return the seconds on a monotonic clock that all processes of this boot share."""
        return time.monotonic()

    def clock(self) -> float:
        """Return the seconds since the epoch."""
        return time.time()

    def timestamp(self) -> str:
        """Return the time in UTC as ISO 8601 text."""
        return time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(self.clock()))

    def log(self, message: str) -> None:
        """Write to the system log, which receives the standard output of the job's unit."""
        with suppress(OSError):
            os.write(1, f"{message}\n".encode())

    def background(self, work: Callable[[], T]) -> Future[T]:
        """Start *work* in a thread that may be abandoned."""
        future: Future[T] = Future()

        def run() -> None:
            try:
                future.set_result(work())
            except Exception as error:
                future.set_exception(error)

        threading.Thread(target=run, daemon=True).start()
        return future

    def start(self, *argv: str, seconds: float, stdin: str = "") -> Future[tuple[int, str]]:
        """Start :meth:`run` in the background."""
        return self.background(lambda: self.run(argv, seconds, stdin))

    def run(self, argv: Sequence[str], seconds: float, stdin: str = "") -> tuple[int, str]:
        """Run a program, and return its exit status and standard output."""
        try:
            process = subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE, start_new_session=True)
        except OSError:
            return FAILED, ""
        try:
            output, _ = process.communicate(stdin.encode(), seconds)
        except subprocess.TimeoutExpired:
            # Do not wait for the process: a reader of a hung /etc/pve cannot be killed.
            self.kill(-process.pid, signal.SIGKILL)
            return FAILED, ""
        return process.returncode, output.decode(errors="replace")

    def detach(self, argv: Sequence[str]) -> None:
        """Start a program that outlives this process."""
        null = subprocess.DEVNULL
        with suppress(OSError):
            subprocess.Popen(argv, stdin=null, stdout=null, stderr=null, start_new_session=True)

    def kill(self, pid: int, number: int) -> bool:
        """Send a signal to a process or, if *pid* is negative, to a process group. Return whether that exists."""
        try:
            os.kill(pid, number)
        except OSError:
            return False
        return True

    def path(self, name: str) -> Path:
        """Return the path of a file on the node."""
        return self._root / name.lstrip("/")

    def read(self, name: str) -> str:
        """Return the content of a file, or an empty string."""
        try:
            return self.path(name).read_text(errors="replace")
        except OSError:
            return ""

    def glob(self, pattern: str) -> list[str]:
        """Return the names of the files that match *pattern*."""
        try:
            return sorted(f"/{path.relative_to(self._root)}" for path in self._root.glob(pattern.lstrip("/")))
        except OSError:
            return []

    def write(self, name: str, text: str, *, append: bool = False) -> bool:
        """Replace a file atomically, or append to it, and sync it to disk. Return whether that succeeded."""
        path = self.path(name)
        try:
            path.parent.mkdir(parents=True, exist_ok=True)
            if append:
                with path.open("a") as file:
                    file.write(text)
                sync_path(path)
                sync_path(path.parent)
            else:
                replace_file(path, text.encode())
        except OSError:
            return False
        return True

    def link(self, name: str, target: str) -> None:
        """Replace a file by a symbolic link, which needs no free block. If that fails, remove the file."""
        path = self.path(name)
        temporary = path.with_name(f".{path.name}.{os.getpid()}")
        try:
            path.parent.mkdir(parents=True, exist_ok=True)
            temporary.symlink_to(self.path(target))
            temporary.replace(path)
        except OSError:
            self.remove(name)

    def remove(self, name: str) -> None:
        """Remove a file."""
        with suppress(OSError):
            self.path(name).unlink()

    def running_guests(self) -> dict[int, tuple[str, int]]:
        """Return the type and PID of each guest that has a process, by VMID. The PID of a container is 0."""
        sockets = re.findall(r"@/var/lib/lxc/(\d+)/command$", self.read("/proc/net/unix"), re.MULTILINE)
        guests = {int(vmid): ("lxc", 0) for vmid in sockets}
        for name in self.glob("/run/qemu-server/*.pid"):
            vmid, pid = Path(name).stem, self.read(name).strip()
            if vmid.isdecimal() and pid.isdecimal() and f"\0-id\0{vmid}\0" in self.read(f"/proc/{pid}/cmdline"):
                guests[int(vmid)] = ("qemu", int(pid))
        return guests

    def running_tasks(self) -> list[tuple[str, int]]:
        """Return the type and PID of each Proxmox VE task whose worker is alive."""
        upids = re.findall(r"UPID:[^:]*:(\w+):(\w+):\w+:([^:]*):", self.read("/var/log/pve/tasks/active"))
        tasks = []
        for pid, started, kind in upids:
            stat = self.read(f"/proc/{int(pid, 16)}/stat").rpartition(")")[2].split()
            if stat[19:20] == [str(int(started, 16))] and stat[0] != "Z":
                tasks.append((kind, int(pid, 16)))
        return tasks

    def is_upgrading(self) -> bool:
        """Check whether packages are being installed."""
        return any(self.read(name).strip() in _UPGRADE_PROGRAMS for name in self.glob("/proc/[0-9]*/comm"))

    def ask_vm(self, vmid: int, channel: str, *commands: str) -> dict[str, Any] | None:
        """Send commands to a VM's ``qmp`` or ``qga`` socket. Return the last result, or None if one has failed."""
        result = None
        try:
            with socket.socket(socket.AF_UNIX) as connection:
                connection.settimeout(_SOCKET_SECONDS)
                connection.connect(str(self.path(f"/run/qemu-server/{vmid}.{channel}")))
                with connection.makefile("rb") as replies:
                    for command in ("qmp_capabilities", *commands) if channel == "qmp" else commands:
                        connection.sendall(json.dumps({"execute": command}).encode() + b"\n")
                        if command == "guest-shutdown":
                            return {}  # The guest agent replies only if this command fails.
                        reply: dict[str, Any] = {}
                        while not reply.keys() & {"return", "error"}:
                            reply = json.loads(replies.readline())
                        result = reply["return"]
        except (OSError, ValueError, KeyError, AttributeError):
            return None
        return result if isinstance(result, dict) else {}
