"""Debug records for connections, commands and BMC requests, on the logger ``pvefleet``.

Each record is one line: ``NODE: ACTION -> RESULT (SECONDS s)``. Standard input, output and environment variables are
never logged, because secrets travel in them. :mod:`pvefleet.views.debug_output` prints the records for ``--debug``.
"""

from __future__ import annotations

import inspect
import logging
import re
import shlex
import time
from collections.abc import Callable, Sequence
from typing import TypeVar

from pvefleet.core.errors import PvefleetError
from pvefleet.core.node import CommandResult

T = TypeVar("T")

_LOGGER = logging.getLogger("pvefleet")
_MAX_ARGUMENT_LENGTH = 60
_MAX_COMMAND_LENGTH = 200
_SECRET_OPTION = re.compile(
    r"(?:pass(?:word|wd|phrase)?|secret|token|api[_-]?key|authorization)\w*[=:]"
    r"|(?<![\w-])-[\w-]*?(?:pass|secret|token|key)[\w-]*[ =]",
    re.IGNORECASE,
)
"""Matches ``password=`` and ``--password``, among others. Only commands that an operator supplies contain these."""
_PLUMBING = ("pvefleet.fleet.", "pvefleet.core.")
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
    """Return ``run()``, which runs *argv* on *node*, and log the command with its exit status or error.

    The record names the calling function, because nothing else identifies a script that is sent on standard input.
    """
    if not _LOGGER.isEnabledFor(logging.DEBUG):
        return run()
    return call_logged(node, f"run {_summarize(argv)}{_caller()}", run, lambda result: f"exit {result.exit}")


def _summarize(argv: Sequence[str]) -> str:
    """Return *argv* as one short line that ends before the value of any option that looks like a secret."""
    line = shlex.join(_shorten(_one_line(argument), _MAX_ARGUMENT_LENGTH) for argument in argv)
    if secret := _SECRET_OPTION.search(line):
        line = f"{line[: secret.end()]}***"
    return _shorten(line, _MAX_COMMAND_LENGTH)


def _caller() -> str:
    """Return `` [module.function]`` for the code that requested the command, or an empty string if there is none."""
    frame = inspect.currentframe()
    while frame is not None and frame.f_globals.get("__name__", "").startswith(_PLUMBING):
        frame = frame.f_back
    if frame is None or (module := frame.f_globals.get("__name__", "")) == "threading":
        return ""
    return f" [{module.removeprefix('pvefleet.')}.{frame.f_code.co_qualname.partition('.<')[0]}]"


def _one_line(text: str) -> str:
    return "".join(character if character.isprintable() else "?" for character in " ".join(text.split()))


def _shorten(text: str, length: int) -> str:
    return text if len(text) <= length else f"{text[: length - 3]}..."
