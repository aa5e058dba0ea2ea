"""Run a child process in its own session. Writing to it, reading from it and stopping it all have a timeout."""

from __future__ import annotations

import os
import selectors
import signal
import subprocess
import threading
import time
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import IO

from pvefleet.core.node import MAX_OUTPUT_BYTES, CommandResult

_KILL_AFTER = 2.0
"""Seconds from SIGTERM to SIGKILL, like ``timeout -k 2`` on a remote node."""

_REAP_TIMEOUT = 1.0
"""Seconds to wait for a killed process to exit. A process in uninterruptible sleep does not, and is abandoned."""

_CHUNK = 1 << 18

_EXIT_POLL_SECONDS = 0.002
"""The interval at which a process is checked for its exit where there are no process descriptors."""


class ChildProcess:
    """A child process and its three pipes, served by a single thread."""

    def __init__(self, argv: Sequence[str], stdin: bytes, environment: Mapping[str, str] | None = None) -> None:
        # Created first, so that no process is left behind if there is no free file descriptor.
        self._selector = selectors.DefaultSelector()
        self._process = process = subprocess.Popen(
            argv,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            start_new_session=True,
            env=environment,
            bufsize=0,
        )
        self._unsent = memoryview(stdin)
        self._output: dict[str, list[bytes]] = {"stdout": [], "stderr": []}
        self._pipes: dict[str, IO[bytes]] = {}
        self._output_budget = MAX_OUTPUT_BYTES
        self._stopped = False
        for name, pipe in (("stdin", process.stdin), ("stdout", process.stdout), ("stderr", process.stderr)):
            assert pipe is not None
            self._pipes[name] = pipe
            os.set_blocking(pipe.fileno(), False)
            event = selectors.EVENT_WRITE if name == "stdin" else selectors.EVENT_READ
            self._selector.register(pipe, event, name)
        if not stdin:
            self._close_pipe("stdin")

    @property
    def exited(self) -> bool:
        """Whether the process has exited. If possible it is not reaped, so its process group ID cannot be reused."""
        if self._process.returncode is not None:
            return True
        if not hasattr(os, "waitid"):  # macOS before Python 3.13
            return self._process.poll() is not None
        return os.waitid(os.P_PID, self._process.pid, os.WEXITED | os.WNOHANG | os.WNOWAIT) is not None

    @property
    def exceeded_output_limit(self) -> bool:
        """Whether the process has exceeded the output limit."""
        return self._output_budget < 0

    @property
    def stdout_so_far(self) -> bytes:
        """The standard output received so far."""
        return b"".join(self._output["stdout"])

    def wait_until_done(self, deadline: float) -> bool:
        """Transfer input and output until both outputs are closed and the process has exited.

        Return False if that has not happened by *deadline*, or if the output limit is exceeded before :meth:`stop`.
        """
        while "stdout" in self._pipes or "stderr" in self._pipes:
            if self.exceeded_output_limit and not self._stopped:
                return False
            remaining = deadline - time.monotonic()
            ready = self._selector.select(remaining) if remaining > 0 else []
            if not ready and remaining <= 0:
                return False
            for key, _ in ready:
                self._transfer(key.data)
        return self._wait_exit(deadline)

    def stop(self) -> bool:
        """Send SIGTERM, then SIGKILL, to the process group. Return False if the process is still running."""
        self._stopped = True
        self._signal(signal.SIGTERM)
        if self.wait_until_done(time.monotonic() + _KILL_AFTER):
            return True
        self._signal(signal.SIGKILL)
        return self.wait_until_done(time.monotonic() + _REAP_TIMEOUT) or self.exited

    def result(self) -> CommandResult:
        """Reap the process and return its exit status and output."""
        code = self._process.wait()
        status = 128 - code if code < 0 else code
        return CommandResult(status, self.stdout_so_far, b"".join(self._output["stderr"]))

    def abandon(self) -> None:
        """Release the pipes and the process, in any state. If the process cannot be reaped now, a thread reaps it.

        A process that is still running, as after an interrupt, gets SIGTERM, similar to Ctrl-C in a shell.
        """
        if not self.exited:
            self._signal(signal.SIGTERM)
        for name in tuple(self._pipes):
            self._close_pipe(name)
        self._selector.close()
        if self._process.poll() is None:
            threading.Thread(target=self._process.wait, name=f"reap-{self._process.pid}", daemon=True).start()

    def _transfer(self, name: str) -> None:
        pipe = self._pipes[name]
        try:
            if name == "stdin":
                self._unsent = self._unsent[os.write(pipe.fileno(), self._unsent[:_CHUNK]) :]
                if not self._unsent:
                    self._close_pipe(name)
                return
            data = os.read(pipe.fileno(), _CHUNK)
        except BlockingIOError:
            return
        except BrokenPipeError:
            data = b""
        self._output_budget -= len(data)
        if not data:
            self._close_pipe(name)
        elif self.exceeded_output_limit:
            self._output[name].clear()
        else:
            self._output[name].append(data)

    def _close_pipe(self, name: str) -> None:
        pipe = self._pipes.pop(name)
        self._selector.unregister(pipe)
        pipe.close()

    def _wait_exit(self, deadline: float) -> bool:
        # Only Linux has process descriptors, and a sandbox may deny them.
        if hasattr(os, "pidfd_open") and self._process.returncode is None:
            with suppress(OSError):
                return self._wait_on_descriptor(os.pidfd_open(self._process.pid), deadline)
        while not (exited := self.exited) and time.monotonic() < deadline:
            time.sleep(_EXIT_POLL_SECONDS)
        return exited

    @staticmethod
    def _wait_on_descriptor(pidfd: int, deadline: float) -> bool:
        try:
            with selectors.DefaultSelector() as selector:
                selector.register(pidfd, selectors.EVENT_READ)
                return bool(selector.select(max(0.0, deadline - time.monotonic())))
        finally:
            os.close(pidfd)

    def _signal(self, number: signal.Signals) -> None:
        with suppress(ProcessLookupError, PermissionError):
            os.killpg(self._process.pid, number)
