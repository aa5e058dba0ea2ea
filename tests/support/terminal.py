"""A pseudo-terminal that records the output of a program, and renders the resulting screen."""

from __future__ import annotations

import codecs
import fcntl
import os
import re
import struct
import sys
import termios
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from unittest.mock import patch

from pvefleet.cli.views.outlet import outlet

HIDE_CURSOR = "\x1b[?25l"
_CONTROL = re.compile(r"(\r|\n|\x1b\[[0-9;?]*[a-zA-Z])")


class Terminal:
    """A pseudo-terminal whose output is read continuously by a thread."""

    def __init__(self, columns: int = 80) -> None:
        self._controller_fd, self.program_fd = os.openpty()
        """The second file descriptor is for the program under test."""
        fcntl.ioctl(self.program_fd, termios.TIOCSWINSZ, struct.pack("HHHH", 24, columns, 0, 0))
        self.written = ""
        """All output so far."""
        self._output_changed = threading.Condition()
        self._reader = threading.Thread(target=self._read, daemon=True)
        self._reader.start()

    def type(self, text: str) -> None:
        """Send *text* to the program as keyboard input."""
        os.write(self._controller_fd, text.encode())

    def has(self, text: str, *, seconds: float = 20) -> bool:
        """Wait up to *seconds* for *text* in the output, and return whether it appeared."""
        with self._output_changed:
            return self._output_changed.wait_for(lambda: text in self.written, seconds)

    def shows(self, *lines: str, seconds: float = 20) -> bool:
        """Wait up to *seconds* for the screen to show exactly *lines*, and return whether it did."""
        with self._output_changed:
            return self._output_changed.wait_for(lambda: render_screen(self.written) == list(lines), seconds)

    def close(self) -> None:
        """Read the remaining output, and close both ends."""
        with suppress(OSError):
            os.close(self.program_fd)
        self._reader.join(5)
        os.close(self._controller_fd)

    def _read(self) -> None:
        decoder = codecs.getincrementaldecoder("utf-8")()
        with suppress(OSError):
            while data := os.read(self._controller_fd, 65536):
                with self._output_changed:
                    self.written += decoder.decode(data)
                    self._output_changed.notify_all()


def render_screen(written: str) -> list[str]:
    """Return the lines on the screen after the output *written*.

    Newline, carriage return, cursor up and the sequences that erase a line are interpreted.
    """
    lines, row, column = [""], 0, 0
    for part in _CONTROL.split(written):
        if part == "\n":
            row, column = row + 1, 0
            lines += [""] * (row == len(lines))
        elif part == "\r":
            column = 0
        elif part == "\x1b[1A":
            row = max(0, row - 1)
        elif part == "\x1b[K":
            lines[row] = lines[row][:column]
        elif part == "\x1b[2K":
            lines[row] = ""
        elif part and not part.startswith("\x1b"):
            lines[row] = lines[row][:column].ljust(column) + part + lines[row][column + len(part) :]
            column += len(part)
    while lines and not lines[-1].strip():
        lines.pop()
    return [line.rstrip() for line in lines]


@contextmanager
def open_terminal(columns: int = 80) -> Iterator[Terminal]:
    """Yield a pseudo-terminal, and close it afterwards."""
    pty = Terminal(columns)
    try:
        yield pty
    finally:
        pty.close()


@contextmanager
def stderr_on_terminal(columns: int = 80) -> Iterator[Terminal]:
    """Yield a pseudo-terminal to which ``sys.stderr`` is redirected, wrapped as it is during a command."""
    original_stderr = sys.stderr
    with (
        open_terminal(columns) as pty,
        os.fdopen(os.dup(pty.program_fd), "w") as file,
        patch.dict(os.environ, TERM="xterm"),
    ):
        sys.stderr = outlet(file, result=False)
        try:
            yield pty
        finally:
            sys.stderr = original_stderr
