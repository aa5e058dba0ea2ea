"""Return codes and helpers shared by the bindings to corosync's client libraries."""

from __future__ import annotations

import ctypes
import errno
import functools
import time
from collections.abc import Callable

CS_OK = 1
CS_ERR_LIBRARY = 2
CS_ERR_TRY_AGAIN = 6
DISPATCH_ALL = 2


class CorosyncError(OSError):
    """A corosync library call failed. `code` is corosync's error code."""

    def __init__(self, call: str, code: int) -> None:
        # On a real node, a process that writes to /etc/pve at this time gets EBUSY.
        super().__init__(errno.EBUSY, f"{call} failed: {code}")
        self.call, self.code = call, code

    def __str__(self) -> str:
        return f"{self.call} failed: {self.code}"


@functools.cache
def library(name: str, version: int) -> ctypes.CDLL:
    """Load a client library by its soname.

    Raises:
        OSError: corosync is not installed.
    """
    return ctypes.CDLL(f"lib{name}.so.{version}")


def check(call: str, code: int) -> None:
    """Check the return code of a library call.

    Raises:
        CorosyncError: the call failed.
    """
    if code != CS_OK:
        raise CorosyncError(call, code)


def retry(call: Callable[[], int], seconds: float) -> int:
    """Retry a call while it returns TRY_AGAIN, as it does during a membership change. Return the last return code."""
    deadline = time.monotonic() + seconds
    while True:
        code = call()
        if code != CS_ERR_TRY_AGAIN or time.monotonic() > deadline:
            return code
        time.sleep(0.01)
