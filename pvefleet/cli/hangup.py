"""Treat a closed terminal as an interrupt, so that the journal records it and the run can be resumed."""

from __future__ import annotations

import signal
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from typing import NoReturn


@contextmanager
def hangup_as_interrupt() -> Iterator[None]:
    """Handle SIGHUP like Ctrl-C within this context. If SIGHUP is ignored, as under ``nohup``, it stays ignored."""
    handle = threading.current_thread() is threading.main_thread() and signal.getsignal(signal.SIGHUP) == signal.SIG_DFL
    if handle:
        signal.signal(signal.SIGHUP, _interrupt)
    try:
        yield
    finally:
        if handle:
            signal.signal(signal.SIGHUP, signal.SIG_DFL)


def _interrupt(*_args: object) -> NoReturn:
    # Both the kernel and the shell may send SIGHUP. The second signal must not interrupt the journal write.
    signal.signal(signal.SIGHUP, signal.SIG_IGN)
    raise KeyboardInterrupt
