"""Exit quietly if the reader of standard output has exited, as in ``fab --list | head -1``."""

from __future__ import annotations

import atexit
import os
import select
import sys
from types import TracebackType
from typing import NoReturn

from pvefleet.cli.views.outlet import open_outlets

_SIGPIPE_EXIT = 141
"""The exit status that a shell reports for a program killed by SIGPIPE, such as ``ls`` or ``git``."""


def quiet_on_a_closed_pipe() -> None:
    """Exit with code 141 and no traceback if a write fails because standard output is a closed pipe.

    Invoke prints task lists and help itself, and does not catch that error. The default action of SIGPIPE would end the
    process too, but it would also kill a run whose connection to a node closes.
    """
    open_outlets()
    previous_hook = sys.excepthook

    def hook(kind: type[BaseException], error: BaseException, trace: TracebackType | None) -> None:
        if not (isinstance(error, BrokenPipeError) and is_stdout_pipe_closed()):
            previous_hook(kind, error, trace)
            return
        _end()

    def flush() -> None:
        try:
            sys.stdout.flush()
        except BrokenPipeError:
            _end()

    sys.excepthook = hook
    atexit.register(flush)


def _end() -> NoReturn:
    # The buffer cannot be written either, so Python's final flush must not reach the pipe.
    os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
    os._exit(_SIGPIPE_EXIT)


def is_stdout_pipe_closed() -> bool:
    """Check whether standard output is a pipe without a reader. Any other broken pipe is an ordinary error."""
    poller = select.poll()
    try:
        poller.register(sys.stdout.fileno(), select.POLLOUT)
    except (OSError, ValueError):
        return False
    # Linux reports POLLERR, and macOS and BSD report POLLHUP.
    return any(event & (select.POLLERR | select.POLLHUP) for _, event in poller.poll(0))
