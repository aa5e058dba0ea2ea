"""A live status line at the bottom of a terminal, which is erased before any other output is written.

rich draws and erases the line, and this module decides when. By itself, ``Live`` blocks after Ctrl-S, and overwrites an
answer while it is being typed.
"""

from __future__ import annotations

import io
import os
import signal
import sys
import termios
import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from typing import TextIO, cast

from pvefleet.cli.views.outlet import Outlet, is_writable, outlet_of

_INITIAL_DELAY = 0.3
"""Seconds before the line first appears. A faster result needs no line; the command took as long to start."""
_REDRAW_INTERVAL = 0.1
_PIECE = 128
"""The number of bytes that a writable terminal accepts without blocking."""

Text = Callable[[float, int], str]
"""Returns the current line in ASCII, given the elapsed seconds and the available columns."""


@contextmanager
def live_line(text: Text, clock: Callable[[], float]) -> Iterator[None]:
    """Show *text* on standard error, if that is a terminal, for the duration of the block.

    The line never raises, blocks or delays the exit. It is not drawn if the terminal is disconnected, is stalled,
    belongs to another job or is asking for a secret. After a prompt, the line returns once the prompt is answered, and
    its timer restarts.
    """
    stderr = outlet_of(sys.stderr)
    if stderr is None or not stderr.isatty():
        yield
        return
    # Wizards and runbooks print to standard output while the line is shown, and that is usually the same terminal.
    outlets = [outlet for outlet in (stderr, outlet_of(sys.stdout)) if outlet is not None and outlet.isatty()]
    line = _Line(stderr.fileno(), text, clock, outlets)
    for outlet in outlets:
        outlet.before_write = line.erase_before_write
    threading.Thread(target=line.redraw_loop, name="live-line", daemon=True).start()
    try:
        yield
    finally:
        for outlet in outlets:
            outlet.before_write = lambda _: None
        line.end()


def note_prompt_answered() -> None:
    """Record that a prompt was answered with Enter, so that the cursor is on an empty line again."""
    if stderr := outlet_of(sys.stderr):
        stderr.before_write(b"\n")


def release_terminal() -> None:
    """Record that another program is using the terminal from now on."""
    sys.stderr.flush()
    if stderr := outlet_of(sys.stderr):
        stderr.before_write(b" ")


class _Terminal(io.TextIOBase):
    """A terminal that drops output instead of blocking or failing, and while another job is in the foreground."""

    def __init__(self, descriptor: int) -> None:
        self._descriptor = descriptor

    def isatty(self) -> bool:
        return True

    def write(self, text: str, /) -> int:
        with suppress(OSError):  # Some terminals have no job control.
            if os.tcgetpgrp(self._descriptor) != os.getpgrp():
                return 0
        data = text.encode("ascii", "replace")
        with suppress(OSError):
            while data and is_writable(self._descriptor):
                data = data[os.write(self._descriptor, data[:_PIECE]) :]
        return len(text) - len(data)


class _Line:
    """The live line, and whether the cursor is on an empty line where it can be drawn."""

    def __init__(self, terminal: int, text: Text, clock: Callable[[], float], outlets: Sequence[Outlet]) -> None:
        from rich.live import Live

        from pvefleet.cli.views.console import console

        self._live = Live(
            console=console(cast("TextIO", _Terminal(terminal))),
            auto_refresh=False,
            transient=True,
            redirect_stdout=False,
            redirect_stderr=False,
        )
        self._terminal = terminal
        self._outlets = outlets
        self._text = text
        self._clock = clock
        self._since = clock()
        self._lock = threading.Lock()
        self._ended = threading.Event()
        self._shown = ""
        self._free = True

    def redraw_loop(self) -> None:
        """Redraw the line whenever its text changes, until :meth:`end` is called."""
        # With TOSTOP set, a background job that writes to the terminal would be stopped entirely.
        signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGTTOU})
        ended = self._ended.wait(_INITIAL_DELAY)
        while not ended:
            with suppress(Exception):
                self._draw()
            ended = self._ended.wait(_REDRAW_INTERVAL)

    def erase_before_write(self, written: bytes | bytearray | memoryview) -> None:
        """Erase the line before other output. Output without a final newline, such as a prompt, keeps it hidden."""
        with self._lock:
            self._clear()
            free = bytes(written[-1:]) == b"\n"
            if free and not self._free:
                self._since = self._clock()
            self._free = free

    def end(self) -> None:
        """Erase the line permanently."""
        with self._lock:
            self._ended.set()
            self._clear()

    def _draw(self) -> None:
        with self._lock:
            if any(outlet.writing for outlet in self._outlets):
                return
            if self._ended.is_set() or not self._free or not termios.tcgetattr(self._terminal)[3] & termios.ECHO:
                # If echo is off, another program, such as ssh-agent, is asking for a secret.
                return
            width = self._live.console.width = (os.get_terminal_size(self._terminal).columns or 80) - 1
            text = self._text(self._clock() - self._since, width)
            if text != self._shown:
                self._shown = text
                self._live.start()
                self._live.update(text, refresh=True)

    def _clear(self) -> None:
        self._shown = ""
        self._live.stop()
