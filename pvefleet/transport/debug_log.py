"""Debug records for connections, commands and BMC requests, on the logger ``pvefleet``.

Each record is one line: ``NODE: ACTION -> RESULT (SECONDS s)``. Of a command, only the program's name is logged:
arguments, standard input, output and environment variables can all contain secrets.
:mod:`pvefleet.cli.views.debug_output` prints the records for ``--debug``.
"""

from __future__ import annotations

import inspect
import logging
import time
from collections.abc import Callable, Sequence
from pathlib import PurePosixPath
from typing import TypeVar

from pvefleet.core.errors import PvefleetError
from pvefleet.core.node import CommandResult

T = TypeVar("T")

_LOGGER = logging.getLogger("pvefleet")
_PLUMBING = ("pvefleet.transport.", "pvefleet.cli.fleet", "pvefleet.core.")
"""Modules that only pass a command on, and so do not identify it."""


def log_action(node: str, action: str, result: str, started: float) -> None:
    """Log that *action* on *node* has ended with *result*. *started* is a time on the monotonic clock."""
    if _LOGGER.isEnabledFor(logging.DEBUG):
        _LOGGER.debug("%s: %s -> %s (%.3f s)", node, _one_line(action), _one_line(result), time.monotonic() - started)


def call_logged(node: str, action: str, call: Callable[[], T], describe: Callable[[T], str]) -> T:
    """Return ``call()``, and log *action* with ``describe(result)`` or with the error that *call* raises."""
    started = time.monotonic()
    try:
        result = call()
    except BaseException as error:
        # The text of an unexpected exception may quote any data.
        reason = error.message if isinstance(error, PvefleetError) else type(error).__name__
        log_action(node, action, f"error: {reason}", started)
        raise
    log_action(node, action, describe(result), started)
    return result


def run_logged(node: str, argv: Sequence[str], run: Callable[[], CommandResult]) -> CommandResult:
    """Return ``run()``, which runs *argv* on *node*, and log the program, its caller, and the exit status or error."""
    if not _LOGGER.isEnabledFor(logging.DEBUG):
        return run()
    action = f"run {PurePosixPath(argv[0]).name}{_caller()}"
    return call_logged(node, action, run, lambda result: f"exit {result.exit}")


def _caller() -> str:
    """Return `` [module.function]`` for the code that requested the command, or an empty string if there is none."""
    frame = inspect.currentframe()
    while frame is not None and frame.f_globals.get("__name__", "").startswith(_PLUMBING):
        frame = frame.f_back
    if frame is None or (module := frame.f_globals.get("__name__", "")) == "threading":
        return ""
    module = module.removeprefix("pvefleet.").removeprefix("features.")
    return f" [{module}.{frame.f_code.co_qualname.partition('.<')[0]}]"


def _one_line(text: str) -> str:
    return "".join(character if character.isprintable() else "?" for character in " ".join(text.split()))
