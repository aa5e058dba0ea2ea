"""Recognize errors of the host that runs pvefleet, so that they are never attributed to a node."""

from __future__ import annotations

import errno
import socket
from pathlib import PurePath

from pvefleet.core.errors import LocalFailure

_FREE_MEMORY = "free memory or end other processes, then try again"
_FREE_SPACE = "free disk space, then try again"
_RESOURCE_HINTS = {
    errno.EMFILE: "raise the limit, then try again: ulimit -n 1024",
    errno.ENFILE: "end other processes, then try again",
    errno.ENOMEM: _FREE_MEMORY,
    errno.ENOBUFS: _FREE_MEMORY,
    errno.ENOSPC: _FREE_SPACE,
    errno.EDQUOT: _FREE_SPACE,
    errno.EROFS: "set TMPDIR and PVEFLEET_STATE to writable directories",
}
"""The error numbers that no remote host can cause."""
_BUGS = (AttributeError, ImportError, NameError, RuntimeError, TypeError)
_NO_THREAD = "can't start new thread"
"""The text of Python's RuntimeError at the process limit. It has no class of its own."""


def raise_if_local(error: BaseException) -> None:
    """Raise LocalFailure if *error* is a bug or results from a lack of local resources. Otherwise return.

    Call this before translating an exception from a connection into an error of the other end.
    """
    if isinstance(error, LocalFailure):
        raise error
    if isinstance(error, _BUGS) or resource_failure(error):
        raise as_local_failure(error) from error


def resource_failure(error: BaseException) -> LocalFailure | None:
    """Return the failure if *error*, or an exception that led to it, reports a lack of local resources."""
    cause: BaseException | None = error
    while cause is not None:
        if isinstance(cause, MemoryError) or (isinstance(cause, RuntimeError) and str(cause) == _NO_THREAD):
            return LocalFailure("local error on this host: out of memory or threads", hint=_FREE_MEMORY)
        if isinstance(cause, socket.gaierror):
            # The resolver has its own error numbers, which overlap with errno on macOS and BSD.
            return None
        if isinstance(cause, OSError) and (hint := _RESOURCE_HINTS.get(cause.errno or 0)):
            return LocalFailure(f"local error on this host: {cause.strerror}", hint=hint)
        cause = cause.__cause__ or cause.__context__
    return None


def as_local_failure(error: BaseException) -> LocalFailure:
    """Return the failure for an unexpected exception."""
    if failure := resource_failure(error):
        return failure
    if isinstance(error, OSError):
        return LocalFailure(f"local error on this host: {error}")
    return LocalFailure(
        f"internal error (a bug in pvefleet): {type(error).__name__}: {error}{_location(error)}",
        hint="this is not a fault of a node; please report it with the output of --version",
    )


def cannot_start(program: str, error: OSError) -> LocalFailure:
    """Return the failure for a local *program* that could not be started."""
    hint = _RESOURCE_HINTS.get(error.errno or 0, "")
    if isinstance(error, FileNotFoundError):
        hint = f"install {program}, or add its directory to PATH"
    return LocalFailure(f"cannot start {program} on this host: {error.strerror or error}", hint=hint)


def _location(error: BaseException) -> str:
    """Return the file and line that raised *error*. The traceback module might not be importable at this point."""
    trace = error.__traceback__
    while trace and trace.tb_next:
        trace = trace.tb_next
    return f" ({PurePath(trace.tb_frame.f_code.co_filename).name}:{trace.tb_lineno})" if trace else ""
