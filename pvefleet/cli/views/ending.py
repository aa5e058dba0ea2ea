"""Exit with the right exit code even if threads are still waiting for a node.

A thread in the middle of a TLS handshake crashes the process while the C library cleans up, which would replace exit
code 0. So the process exits without cleanup; everything important has been written by then.

Invoke exits with 1 on any interrupt. A running task sets its own exit code; this module does so before a task starts.
"""

from __future__ import annotations

import atexit
import os
import signal
import sys
import threading
from contextlib import suppress
from types import FrameType

from pvefleet.core.errors import ExitCode

_FLUSH_FAILED = 120
"""Python's own exit code for a failed final flush of standard output."""

_DEFAULT_HANDLER = signal.default_int_handler

_exit_code: list[int] = []


def end_without_cleanup() -> None:
    """Exit immediately after the other atexit handlers have run, provided that :func:`set_exit_code` has set an exit
    code.

    Call this before anything else registers an atexit handler, because the first one registered runs last.
    """
    atexit.register(_end)
    if threading.current_thread() is threading.main_thread() and signal.getsignal(signal.SIGINT) is _DEFAULT_HANDLER:
        signal.signal(signal.SIGINT, _interrupt)


def restore_sigint_handler() -> None:
    """Restore the default SIGINT handler, so that the task handles interrupts from now on."""
    if signal.getsignal(signal.SIGINT) is _interrupt:
        signal.signal(signal.SIGINT, _DEFAULT_HANDLER)


def set_exit_code(code: int) -> None:
    """Set the exit code of the process."""
    _exit_code[:] = [code]


def _interrupt(number: int, frame: FrameType | None) -> None:
    set_exit_code(ExitCode.INTERRUPTED)
    _DEFAULT_HANDLER(number, frame)


def _end() -> None:
    if not _exit_code:
        return
    (code,) = _exit_code
    with suppress(OSError, ValueError):
        sys.stderr.flush()
    try:
        sys.stdout.flush()
    except (OSError, ValueError):
        code = code or _FLUSH_FAILED
    os._exit(code)
