"""Password input as in the Proxmox VE commands: masked with asterisks on a terminal, otherwise a line from stdin."""

from __future__ import annotations

import contextlib
import os
import signal
import sys

from lab.pve.cfs import CommandError


def read_password(prompt: str) -> str:
    """Read a password. The prompt is printed only if standard input is a terminal.

    Raises:
        CommandError: standard input is at end of file.
    """
    if not sys.stdin.isatty():
        line = sys.stdin.readline()
        if not line:
            raise CommandError("EOF while reading password")
        return line.rstrip("\n")
    return _from_terminal(prompt)


def _from_terminal(prompt: str) -> str:
    import termios
    import tty

    descriptor = sys.stdin.fileno()
    # A task runs in its own process group, which must become the terminal's foreground group before it can read.
    signal.signal(signal.SIGTTOU, signal.SIG_IGN)
    with contextlib.suppress(OSError):
        os.tcsetpgrp(descriptor, os.getpgrp())
    saved_attributes = termios.tcgetattr(descriptor)
    print(prompt, end="", flush=True)
    password = ""
    try:
        tty.setcbreak(descriptor, termios.TCSADRAIN)
        while (key := sys.stdin.read(1)) not in ("\n", "\r", ""):
            if key in ("\x7f", "\b"):
                password, echo = password[:-1], "\b \b" if password else ""
            else:
                password, echo = password + key, "*"
            print(echo, end="", flush=True)
    finally:
        termios.tcsetattr(descriptor, termios.TCSADRAIN, saved_attributes)
    print()
    return password
