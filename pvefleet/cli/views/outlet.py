"""Standard output and standard error that cannot interrupt a run.

During a run, a closed pipe, a full disk, or a disconnected or stalled terminal neither fails nor blocks a write.
Outside a run, a failed write to standard output is an error as usual, because that output is the result. A failed write
to standard error is never an error.
"""

from __future__ import annotations

import io
import os
import select
import signal
import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import TextIO, cast

_TERMINAL_PIECE = 128
"""The number of bytes that a writable terminal accepts without blocking. For a pipe, that is ``PIPE_BUF``."""
_MAX_STDERR_BUFFER = 65536
"""The maximum number of bytes buffered for a stalled standard error. Later output is dropped; the journal has it."""


class Outlet(io.FileIO):
    """The raw stream of standard output (if *result* is set) or of standard error."""

    def __init__(self, descriptor: int, *, result: bool) -> None:
        super().__init__(descriptor, "w", closefd=False)
        self._result = result
        self._piece = _TERMINAL_PIECE if self.isatty() else select.PIPE_BUF
        self._pending = bytearray()
        self._running = False
        self.before_write: Callable[[bytes | bytearray | memoryview], None] = lambda _: None
        """Called with the data before each write, so that a live line can be erased first."""
        self.writing = False
        """Set from the call of :attr:`before_write` until the data is written: nothing may be drawn in between."""

    def write(self, data: bytes | bytearray | memoryview, /) -> int:  # type: ignore[override]
        """Write *data*. During a run, buffer whatever cannot be written without blocking.

        Raises:
            OSError: a write to standard output has failed outside a run.
        """
        self.writing = True
        try:
            self.before_write(data)
            return self._write(data)
        finally:
            self.writing = False

    def _write(self, data: bytes | bytearray | memoryview) -> int:
        if self._result or len(self._pending) < _MAX_STDERR_BUFFER:
            self._pending += data
        try:
            self._drain()
        except BaseException as error:
            failed = isinstance(error, OSError)
            if failed and self._result and self._running:
                # Keep the data. The disk may have space again before the run ends; if not, printing the report fails.
                return len(data)
            self._pending.clear()
            if self._result or not failed:
                raise
        return len(data)

    def begin(self) -> None:
        """Stop blocking on writes, because a run begins."""
        self._running = True

    def end(self) -> None:
        """Write the buffered data and block on writes again, because the run has ended."""
        self._running = False
        try:
            self._drain()
        except OSError:
            if not self._result:
                self._pending.clear()
        except KeyboardInterrupt:
            # Drop the backlog but finish the current line, so that the run's outcome is reported on a new line.
            del self._pending[self._pending.find(b"\n") + 1 :]

    def _drain(self) -> None:
        while self._pending and is_writable(self.fileno(), wait=not self._running):
            # write() returns None if another program has made the terminal non-blocking.
            del self._pending[: super().write(self._pending[: self._piece]) or 0]


def outlet_of(stream: object) -> Outlet | None:
    """Return the outlet to which a text stream writes, or None if it has none."""
    raw = getattr(getattr(stream, "buffer", None), "raw", None)
    return raw if isinstance(raw, Outlet) else None


def is_writable(descriptor: int, *, wait: bool = False) -> bool:
    """Check whether a write would not block. This avoids ``poll``, which does not support terminals on macOS."""
    return bool(select.select((), (descriptor,), (), None if wait else 0)[1])


@contextmanager
def nonblocking_output() -> Iterator[None]:
    """Keep writes to standard output and standard error from failing or blocking within this block."""
    outlets = list(filter(None, map(outlet_of, (sys.stdout, sys.stderr))))
    for stream_outlet in outlets:
        stream_outlet.begin()
    try:
        yield
    finally:
        for stream_outlet in outlets:
            stream_outlet.end()


@contextmanager
def defer_interrupts() -> Iterator[None]:
    """Defer SIGINT and SIGHUP until the end of this block, so that an event is never written only in part.

    The code in the block must never wait.
    """
    received: list[signal.Signals] = []
    handlers = {}
    try:
        if threading.current_thread() is threading.main_thread():
            for number in (signal.SIGINT, signal.SIGHUP):
                handler = signal.getsignal(number)
                # Leave a signal alone if it is ignored or has its default action.
                if callable(handler):
                    handlers[number] = handler
                    signal.signal(number, lambda number, _frame: received.append(signal.Signals(number)))
        yield
    finally:
        for number, handler in handlers.items():
            signal.signal(number, handler)
    for number in received[:1]:
        handlers[number](number, None)


def open_outlets() -> None:
    """Replace this process's standard output and standard error with outlets.

    A closed descriptor (``2>&-``) is reopened as one that accepts nothing, so that no connection to a node gets its
    number. A stream that other code has already replaced is left alone.
    """
    if sys.stdin is None:
        sys.stdin = Path(os.devnull).open(encoding="utf-8")  # noqa: SIM115
    elif isinstance(sys.stdin, io.TextIOWrapper):
        # A password may be any bytes.
        sys.stdin.reconfigure(errors="surrogateescape")
    if sys.stdout is sys.__stdout__:
        sys.stdout = outlet(sys.stdout, result=True)
    if sys.stderr is sys.__stderr__:
        sys.stderr = outlet(sys.stderr, result=False)


def outlet(stream: TextIO | None, *, result: bool) -> TextIO:
    """Return an outlet on the descriptor of *stream*. If *stream* is None because it is closed, nothing is written."""
    descriptor = os.open(os.devnull, os.O_RDONLY) if stream is None else stream.fileno()
    if stream is not None:
        with suppress(OSError):
            stream.flush()
    raw = Outlet(descriptor, result=result)
    return io.TextIOWrapper(
        io.BufferedWriter(cast("io.RawIOBase", raw)),
        encoding=stream.encoding if stream else "utf-8",
        errors="replace" if result else "backslashreplace",
        line_buffering=raw.isatty() or not result or getattr(stream, "write_through", False),
    )
