"""Process-wide settings of the command line. Importing pvefleet as a library applies none of them."""

from __future__ import annotations

import atexit
import gc
import sys
from typing import Any

from pvefleet.views.ending import end_without_cleanup
from pvefleet.views.pipes import quiet_on_a_closed_pipe


def set_up_process() -> None:
    """Take over the standard streams, the exception hook, SIGINT, the garbage collector and the exit path.

    Call this once, before the tasks are loaded, so that an interrupt during the imports also exits with 130.
    """
    end_without_cleanup()
    quiet_on_a_closed_pipe()
    collect_rarely()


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
