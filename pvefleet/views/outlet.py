"""Standard output and error as a change needs them: whatever becomes of them, it goes on to its end.

A pipe that closes, a full disk, a terminal that is gone or stands still: while a run is under way, none of them fails a
write or keeps it waiting. Outside of a run, standard output is as everywhere: what cannot be written is an error, for
it is the result. On standard error it never is one.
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

_PIPE_PIECE, _TERMINAL_PIECE = 4096, 128
"""So many bytes are taken without waiting wherever one is."""
_MOST_ASIDE = 65536
"""So many bytes wait for a terminal that stands still. What comes on top of them is in the journal."""


class Outlet(io.FileIO):
    """One of the two; *result* is standard output."""

    def __init__(self, descriptor: int, *, result: bool) -> None:
        super().__init__(descriptor, "w", closefd=False)
        self._result = result
        self._piece = _TERMINAL_PIECE if self.isatty() else _PIPE_PIECE
        self._left = bytearray()
        self._running = False
        self.before_write: Callable[[bytes | bytearray | memoryview], None] = lambda _: None
        """Handed all that is written, before it is: whoever shows something there for a moment takes it away."""
        self.writing = False
        """Set from the call of :attr:`before_write` until the data is written: nothing may be drawn in between."""

    def write(self, data: bytes | bytearray | memoryview, /) -> int:  # type: ignore[override]
        """Write it, or keep it for later where a run must not wait.

        Raises:
            OSError: it is the result, and no run is under way.
        """
        self.writing = True
        try:
            self.before_write(data)
            return self._write(data)
        finally:
            self.writing = False

    def _write(self, data: bytes | bytearray | memoryview) -> int:
        if self._result or len(self._left) < _MOST_ASIDE:
            self._left += data
        try:
            self._pour()
        except BaseException as error:
            failed = isinstance(error, OSError)
            if failed and self._result and self._running:
                # Kept: a disk may have room again before the run ends, and if not, the report will find out.
                return len(data)
            self._left.clear()
            if self._result or not failed:
                raise
        return len(data)

    def begin(self) -> None:
        """Wait for nobody from now on: a run begins."""
        self._running = True

    def end(self) -> None:
        """It is over: now whoever reads may take their time, as with any program."""
        self._running = False
        try:
            self._pour()
        except OSError:
            if not self._result:
                self._left.clear()
        except KeyboardInterrupt:
            # Nobody wants to read it any more; what became of the run is still to be reported, on a line of its own.
            del self._left[self._left.find(b"\n") + 1 :]

    def _pour(self) -> None:
        asked = select.poll()
        asked.register(self.fileno(), select.POLLOUT)
        while self._left and asked.poll(0 if self._running else None):
            # None: a terminal that somebody else has told not to wait.
            del self._left[: super().write(self._left[: self._piece]) or 0]


@contextmanager
def run_under_way() -> Iterator[None]:
    """Let nothing that is told until the end of this fail a write, or keep it waiting."""
    raws = [getattr(getattr(stream, "buffer", None), "raw", None) for stream in (sys.stdout, sys.stderr)]
    outlets = [raw for raw in raws if isinstance(raw, Outlet)]
    for one in outlets:
        one.begin()
    try:
        yield
    finally:
        for one in outlets:
            one.end()


@contextmanager
def uninterrupted() -> Iterator[None]:
    """Let an interrupt wait until the end of this: half an event is none, and what follows it would be torn as well.

    Only what never waits belongs here.
    """
    came: list[signal.Signals] = []
    before = {}
    try:
        if threading.current_thread() is threading.main_thread():
            for number in (signal.SIGINT, signal.SIGHUP):
                handler = signal.getsignal(number)
                # One that is ignored, or ends the process, stays as it is.
                if callable(handler):
                    before[number] = handler
                    signal.signal(number, lambda number, _frame: came.append(signal.Signals(number)))
        yield
    finally:
        for number, handler in before.items():
            signal.signal(number, handler)
    for number in came[:1]:
        before[number](number, None)


def open_outlets() -> None:
    """Put outlets in the place of this process's standard output and error.

    A descriptor that is closed (``2>&-``) becomes one that takes nothing: no connection to a node may get its number.
    Streams that somebody has put there for a purpose stay.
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


def outlet(there: TextIO | None, *, result: bool) -> TextIO:
    """Return a stream that writes where *there* does; nowhere, if its descriptor is closed and *there* is None."""
    descriptor = os.open(os.devnull, os.O_RDONLY) if there is None else there.fileno()
    if there is not None:
        with suppress(OSError):
            there.flush()
    raw = Outlet(descriptor, result=result)
    return io.TextIOWrapper(
        io.BufferedWriter(cast("io.RawIOBase", raw)),
        encoding=there.encoding if there else "utf-8",
        errors="replace" if result else "backslashreplace",
        line_buffering=raw.isatty() or not result or getattr(there, "write_through", False),
    )
