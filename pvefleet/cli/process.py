"""Process-wide settings of the command line. Importing pvefleet as a library applies none of them."""

from __future__ import annotations

import atexit
import gc
import os
import sys
from contextlib import suppress
from typing import Any

from pvefleet.cli.views.ending import end_without_cleanup
from pvefleet.cli.views.pipes import quiet_on_a_closed_pipe
from pvefleet.core.errors import ExitCode

_MIN_OPEN_FILES = 1024
"""The usual limit on Linux. The 256 of macOS are too few for the connections and probes of a large cluster."""


def set_up_process() -> None:
    """Take over the standard streams, the exception hook, SIGINT, the garbage collector and the exit path.

    Call this once, before the tasks are loaded, so that an interrupt during the imports also exits with 130.
    """
    exit_on_windows()
    _raise_open_file_limit()
    end_without_cleanup()
    quiet_on_a_closed_pipe()
    collect_rarely()


def exit_on_windows() -> None:
    """Exit with one line on Windows. The modules that are imported before this call must be importable there."""
    if sys.platform == "win32":
        os.write(2, b"error: pvefleet does not run on Windows; run it in WSL, which you install with: wsl --install\n")
        sys.exit(ExitCode.USAGE)


def _raise_open_file_limit() -> None:
    import resource

    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    wanted = _MIN_OPEN_FILES if hard == resource.RLIM_INFINITY else min(hard, _MIN_OPEN_FILES)
    if 0 <= soft < wanted:
        with suppress(OSError, ValueError):
            resource.setrlimit(resource.RLIMIT_NOFILE, (wanted, hard))


def collect_rarely() -> None:
    """Run the garbage collector rarely, and not at all at exit.

    With the facts of thousands of guests in memory, a collection is slow and frees nothing.
    """
    gc.set_threshold(250_000, 10, 50)
    atexit.register(gc.freeze)


def running_program(module: str) -> Any:
    """Return the program of stock Fabric (``fabric.main``) or Invoke (``invoke.main``) if it is running, else None."""
    program = getattr(sys.modules.get(module), "program", None)
    return program if hasattr(program, "core") else None
