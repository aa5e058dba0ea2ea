"""Waiting for a lab without taking the processor that it needs."""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import TypeVar

T = TypeVar("T")
HANGS = 1800
"""Seconds after which a process of an in-memory test counts as hung. Beside the labs it may starve for minutes."""


def last_of(ask: Callable[[], T], fits: Callable[[T], object], seconds: float) -> T:
    """Ask until the answer fits, for at most so many seconds, and return the last one.

    Costly questions come rarely, and so do all after a long wait.
    """
    start = time.monotonic()
    while True:
        began = time.monotonic()
        answer = ask()
        now = time.monotonic()
        if fits(answer) or now - start > seconds:
            return answer
        time.sleep(min(2.0, max(0.3, 1.5 * (now - began), (now - start) / 10)))
