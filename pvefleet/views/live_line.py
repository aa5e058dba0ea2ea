"""One line about the present moment at the end of a terminal, which is gone before anything else is written there."""

from __future__ import annotations

import os
import select
import signal
import sys
import termios
import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress

from pvefleet.views.outlet import Outlet

_SOON = 0.3
"""Seconds until there is a line at all: what is there by then needs none. The command took as long to start."""
_EVERY = 0.1
_PIECE = 128
"""So many bytes a terminal takes at once where it takes any."""
_TO_THE_END = b"\x1b[K"
"""Takes away what stands behind the cursor."""

Text = Callable[[float, int], str]
"""Returns the line of now, in ASCII, by the seconds that have gone by and the columns that there are."""


@contextmanager
def live_line(text: Text, clock: Callable[[], float]) -> Iterator[None]:
    """Show *text* on standard error, if that is a terminal, for as long as this lasts.

    It never fails, waits or keeps the process from ending: a terminal that is gone, stands still, belongs to another
    job or is asking for a secret gets no line. After a question it goes on once there is an answer, and its seconds
    begin anew.
    """
    there = _standard_error()
    if there is None or not there.isatty():
        yield
        return
    # Wizards and runbooks print to standard output while the line is shown, and that is usually the same terminal.
    outlets = [outlet for outlet in (there, _outlet_of(sys.stdout)) if outlet is not None and outlet.isatty()]
    line = _Line(there.fileno(), text, clock, outlets)
    for outlet in outlets:
        outlet.before_write = line.give_way
    threading.Thread(target=line.keep, name="live-line", daemon=True).start()
    try:
        yield
    finally:
        for outlet in outlets:
            outlet.before_write = lambda _: None
        line.end()


def answered() -> None:
    """Take note that a question on standard error was answered with Enter: the next line there is free."""
    if there := _standard_error():
        there.before_write(b"\n")


def given_away() -> None:
    """Take note that another program has the terminal from now on."""
    sys.stderr.flush()
    if there := _standard_error():
        there.before_write(b" ")


def _standard_error() -> Outlet | None:
    return _outlet_of(sys.stderr)


def _outlet_of(stream: object) -> Outlet | None:
    raw = getattr(getattr(stream, "buffer", None), "raw", None)
    return raw if isinstance(raw, Outlet) else None


class _Line:
    """The line, and whether there is room for it."""

    def __init__(self, terminal: int, text: Text, clock: Callable[[], float], outlets: Sequence[Outlet]) -> None:
        self._terminal = terminal
        self._outlets = outlets
        self._text = text
        self._clock = clock
        self._since = clock()
        self._lock = threading.Lock()
        self._over = threading.Event()
        self._shown = ""
        self._free = True

    def keep(self) -> None:
        """Draw it anew whenever it says something else, until the end."""
        # Where no job in the background may write, one that tries is stopped as a whole.
        signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGTTOU})
        over = self._over.wait(_SOON)
        while not over:
            with suppress(Exception):
                self._draw()
            over = self._over.wait(_EVERY)

    def give_way(self, written: bytes | bytearray | memoryview) -> None:
        """Make room for what somebody else is about to write. What does not end its line keeps it: a question."""
        with self._lock:
            self._clear()
            free = bytes(written[-1:]) == b"\n"
            if free and not self._free:
                self._since = self._clock()
            self._free = free

    def end(self) -> None:
        """Take it away for good."""
        with self._lock:
            self._over.set()
            self._clear()

    def _draw(self) -> None:
        with self._lock:
            if any(outlet.writing for outlet in self._outlets):
                return
            if self._over.is_set() or not self._free or not termios.tcgetattr(self._terminal)[3] & termios.ECHO:
                # What is typed is not shown: another program asks for a secret, such as the agent that holds the key.
                return
            room = (os.get_terminal_size(self._terminal).columns or 80) - 1
            text = self._text(self._clock() - self._since, room)
            if text != self._shown:
                self._shown = text
                self._put(b"\r" + text.encode("ascii", "replace") + _TO_THE_END)

    def _clear(self) -> None:
        if self._shown:
            self._shown = ""
            with suppress(OSError):
                self._put(b"\r" + _TO_THE_END)

    def _put(self, data: bytes) -> None:
        """Write it where that needs no waiting, and where it is this job's turn."""
        with suppress(OSError):  # there are terminals without jobs
            if os.tcgetpgrp(self._terminal) != os.getpgrp():
                return
        asked = select.poll()
        asked.register(self._terminal, select.POLLOUT)
        while data and asked.poll(0) == [(self._terminal, select.POLLOUT)]:
            data = data[os.write(self._terminal, data[:_PIECE]) :]
