"""A Fabric runner that keeps output as bytes, waits on events and never blocks its caller beyond a deadline.

Invoke's own runner decodes each chunk separately, joins its whole buffer for every chunk, polls, leaves standard input
open, treats a lost connection as a normal exit and cannot give up on a frozen peer. This runner keeps the interface but
replaces the implementation: a background thread opens the channel and sends the command and its input, all of which
can block forever, while the caller's thread collects the output until a deadline.
"""

from __future__ import annotations

import threading
import time
from contextlib import suppress
from typing import IO, Any

from fabric.runners import Remote, Result
from paramiko import Channel, Transport
from paramiko.ssh_exception import ChannelException, SSHException

from pvefleet.core.node import MAX_OUTPUT_BYTES
from pvefleet.transport.ssh.remote_command import KILL_AFTER

_CHUNK = 1 << 22
_PACKET = 1 << 15
_MARGIN = 1.0
"""Seconds allowed for the response to arrive after the node has killed a command."""
_PROBE_SECONDS = 1.0
_OPEN_MARGIN = 0.2
"""Seconds by which paramiko's timeout for opening a channel may be late. paramiko polls ten times a second."""
_SETTLE = 0.2
"""Seconds to wait for paramiko's thread to exit after a connection is lost. It closes the channels just before that."""


class NotRunError(SSHException):
    """No command channel could be opened, or the node refused the command. Nothing was run.

    *refused* is True if the node explicitly refused, and False if it did not respond.
    """

    def __init__(self, message: str, *, refused: bool) -> None:
        super().__init__(message)
        self.refused = refused


class LostError(SSHException):
    """The connection was lost after the command was sent and before its complete response had arrived.

    *status* is the exit status, if it was received. The output is incomplete.
    """

    def __init__(self, message: str, status: int | None) -> None:
        super().__init__(message)
        self.status = status


class OverdueError(SSHException):
    """The response is still incomplete although the node should have stopped the command by now.

    Attributes:
        status: the exit status, if it was received. In that case a child process keeps the output open.
        alive: whether the node's sshd still responds. If so, the node cannot kill the command.
    """

    def __init__(self, message: str, status: int | None, *, alive: bool) -> None:
        super().__init__(message)
        self.status = status
        self.alive = alive


class FloodError(SSHException):
    """The command exceeded the output limit.

    Its channel is closed, so the command ends on the node at its next write or at its timeout.
    """


class NodeResult(Result):  # type: ignore[misc]
    """Fabric's result with the raw output bytes, and the seconds from sending the command to its exit status."""

    def __init__(self, stdout_bytes: bytes, stderr_bytes: bytes, seconds: float, **kwargs: Any) -> None:
        super().__init__(**kwargs)
        self.stdout_bytes = stdout_bytes
        self.stderr_bytes = stderr_bytes
        self.seconds = seconds


class NodeRunner(Remote):  # type: ignore[misc]
    """A remote runner whose ``in_stream`` is a binary stream, which is read to its end.

    ``timeout`` is the timeout that the node enforces. The runner waits a little longer, to allow for SIGKILL and for
    the response to arrive. ``run`` raises NotRunError, LostError, OverdueError or FloodError.
    """

    def start(self, command: str, shell: str, env: dict[str, Any], timeout: float | None = None) -> None:  # noqa: ARG002
        """Pass *command* to a background thread, because sending it may block; see :class:`CommandSender`."""
        source: IO[bytes] | None = self.streams["in"]
        self._stdout: list[bytes] = []
        self._stderr: list[bytes] = []
        self._output_budget = MAX_OUTPUT_BYTES
        self._seconds = 0.0
        data = source.read() if source else b""
        self._feeder = CommandSender(self.context.transport, command, data, self.context.channel_seconds)
        self._feeder.start()

    def start_timer(self, timeout: float) -> None:
        """Do nothing, because :meth:`wait` enforces the timeout."""

    def create_io_threads(self) -> tuple[dict[Any, Any], list[str], list[str]]:
        """Create no threads, because the caller's thread reads both streams."""
        return {}, [], []

    def wait(self) -> None:
        """Collect both streams until the node has closed the channel."""
        channel = self._channel()
        start = time.monotonic()
        deadline = start + float(self.opts["timeout"]) + _MARGIN
        kill_deadline = deadline + KILL_AFTER
        complete = False
        while not complete:
            now = time.monotonic()
            signaled = now < kill_deadline and self._feeder.data_ready.wait(
                (deadline if now < deadline else kill_deadline) - now
            )
            status = _status(channel)
            if not signaled and (status is not None or now >= deadline):
                raise OverdueError("the command timed out", status, alive=status is not None or self._sshd_responds())
            complete = channel.closed
            self._drain(channel)
        self._seconds = time.monotonic() - start
        self._check_complete(channel)

    def _channel(self) -> Channel:
        feeder = self._feeder
        feeder.opened.wait(self.context.channel_seconds + _OPEN_MARGIN)
        channel = feeder.channel_or_cancel()
        if channel is not None:
            return channel
        refused = isinstance(feeder.failure, ChannelException)
        raise NotRunError(f"cannot open an SSH channel: {feeder.failure or 'no response'}", refused=refused)

    def returncode(self) -> int:
        """Return the exit status. It is available, because ``wait`` raises otherwise."""
        return int(self._channel().recv_exit_status())

    def generate_result(self, **kwargs: Any) -> NodeResult:
        """Return a result with the raw bytes. Decoding is left to the caller."""
        return NodeResult(
            b"".join(self._stdout), b"".join(self._stderr), self._seconds, connection=self.context, **kwargs
        )

    def stop(self) -> None:
        """Close the channel if it is still open. That sends a message and may block, so it is done in a thread."""
        channel = self._feeder.channel_or_cancel() if hasattr(self, "_feeder") else None
        if channel is not None and not channel.closed:
            threading.Thread(target=_close, args=(channel,), name="close-channel", daemon=True).start()

    def _drain(self, channel: Channel) -> None:
        while channel.recv_ready():
            self._keep(self._stdout, channel.recv(_CHUNK))
        while channel.recv_stderr_ready():
            self._keep(self._stderr, channel.recv_stderr(_CHUNK))

    def _keep(self, stream: list[bytes], data: bytes) -> None:
        self._output_budget -= len(data)
        if self._output_budget < 0:
            # Free the output, which the exception's traceback would otherwise keep in memory.
            self._stdout.clear()
            self._stderr.clear()
            raise FloodError("the output limit was exceeded")
        stream.append(data)

    def _check_complete(self, channel: Channel) -> None:
        status = _status(channel)
        if status is not None and channel.eof_received:
            return
        transport = self.context.transport
        transport.join(_SETTLE)
        if transport.is_active() and not channel.event_ready:
            raise NotRunError("sshd refused to run the command", refused=True)
        raise LostError("the response was incomplete", status)

    def _sshd_responds(self) -> bool:
        probe = CommandSender(self.context.transport, "", b"", _PROBE_SECONDS)
        probe.start()
        answered = probe.opened.wait(_PROBE_SECONDS + _OPEN_MARGIN)
        return answered and (probe.failure is None or isinstance(probe.failure, ChannelException))


class _DataEvent(threading.Event):
    """An event that paramiko sets when either stream has data to read or has ended."""

    def clear(self) -> None:
        """Do nothing. paramiko calls this when one stream is drained, but the other stream may still have data."""

    def wait(self, timeout: float | None = None) -> bool:
        """Wait until the event is set, then reset it. Return False if it is not set within *timeout* seconds."""
        rung = super().wait(timeout)
        super().clear()
        return rung


class CommandSender(threading.Thread):
    """A thread that opens a channel and sends the command line and standard input. Each of these can block forever.

    With an empty command line, it only probes whether a channel can be opened.

    Attributes:
        opened: set when the channel is open or opening it has failed.
        failure: the exception, if opening the channel failed.
    """

    def __init__(self, transport: Transport, line: str, data: bytes, seconds: float) -> None:
        super().__init__(name="feed-command", daemon=True)
        self._transport = transport
        self._line = line
        self._data = data
        self._seconds = seconds
        self.data_ready = _DataEvent()
        self.opened = threading.Event()
        self.failure: Exception | None = None
        self._lock = threading.Lock()
        self._channel: Channel | None = None
        self._canceled = False

    def channel_or_cancel(self) -> Channel | None:
        """Return the channel on which the command is being sent or has been sent.

        If there is no channel yet, cancel the command and return None: an abandoned command must not run later.
        """
        with self._lock:
            self._canceled = self._channel is None
            return self._channel

    def run(self) -> None:
        try:
            channel = self._transport.open_session(timeout=self._seconds)
        except Exception as error:
            self.failure = error
            self.opened.set()
            return
        channel.in_buffer.set_event(self.data_ready)
        channel.in_stderr_buffer.set_event(self.data_ready)
        with self._lock:
            if not self._canceled:
                self._channel = channel
        self.opened.set()
        # Later failures are visible on the channel, where the reading thread detects them.
        with suppress(SSHException, OSError, EOFError):
            if self._channel is None or not self._line:
                channel.close()
                return
            channel.exec_command(self._line)
            self._send(channel)
            channel.shutdown_write()

    def _send(self, channel: Channel) -> None:
        """Send all input. paramiko's ``sendall`` is avoided, because it copies the remaining data for every packet."""
        sent, total = 0, len(self._data)
        while sent < total:
            part = channel.send(self._data[sent : sent + _PACKET])
            if part == 0:
                return
            sent += part


def _close(channel: Channel) -> None:
    with suppress(SSHException, OSError, EOFError):
        channel.close()


def _status(channel: Channel) -> int | None:
    """Return the exit status, or None if the node has not sent one."""
    return channel.exit_status if channel.exit_status >= 0 else None
