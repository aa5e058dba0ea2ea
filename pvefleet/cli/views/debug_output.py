"""The output of ``--debug``: the records of the logger ``pvefleet``, printed to standard error."""

from __future__ import annotations

import logging
import sys
from contextlib import suppress

_LIBRARY_LOGGERS = ("invoke", "fabric", "paramiko")


class _StderrHandler(logging.Handler):
    """Writes to the current ``sys.stderr``, which a live progress display replaces while it is shown."""

    def emit(self, record: logging.LogRecord) -> None:
        # A closed or full standard error must not fail the command that is being logged.
        with suppress(OSError, ValueError):
            sys.stderr.write(f"{self.format(record)}\n")
            sys.stderr.flush()


def enable_debug_output() -> None:
    """Print pvefleet's debug records and silence those of libraries. Calling this again has no further effect.

    This changes the logging configuration of the whole process, so only the command line may call it.
    """
    # Stock Invoke handles the option before it loads any task, and sets the root logger to DEBUG.
    logging.getLogger().setLevel(logging.WARNING)
    for name in _LIBRARY_LOGGERS:
        logging.getLogger(name).setLevel(logging.CRITICAL + 1)
    logger = logging.getLogger("pvefleet")
    logger.setLevel(logging.DEBUG)
    logger.propagate = False
    if not any(isinstance(handler, _StderrHandler) for handler in logger.handlers):
        handler = _StderrHandler()
        handler.setFormatter(logging.Formatter("debug %(asctime)s.%(msecs)03d %(message)s", "%H:%M:%S"))
        logger.addHandler(handler)
