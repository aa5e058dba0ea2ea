"""Wait for conditions in tests, without using the CPU time that a lab needs."""

from __future__ import annotations

import time
from collections.abc import Callable
from pathlib import Path
from typing import TypeVar

from lab.client import Lab

T = TypeVar("T")
HANG_TIMEOUT_SECONDS = 1800
"""The seconds after which a process of an in-memory test counts as hung. Running labs can starve it for minutes."""
MIN_SECONDS = 0.0
"""The shortest timeout of :func:`wait_until`. real_time.py raises it for in-memory tests."""
UNTIMED_PROGRAMS = Path(__file__).with_name("untimed")
"""A directory for PATH with a ``timeout`` that never expires."""


def wait_until(condition: Callable[[], T], seconds: float = 20.0) -> T:
    """Return the first true result of *condition*. Fail the test if there is none within *seconds*."""
    result = poll_until(condition, bool, max(seconds, MIN_SECONDS), min_pause=0.02)
    assert result, f"the condition was not met within {seconds} s"
    return result


def wait_for_script(lab: Lab, node: str, script: str, seconds: float = 90.0) -> str:
    """Run *script* on a lab node until it succeeds, and return its output."""
    ran = poll_until(lambda: lab.exec(node, ["sh", "-c", script], timeout=60), lambda ran: ran[0] == 0, seconds)
    assert ran[0] == 0, (script, ran)
    return ran[1].decode()


def poll_until(poll: Callable[[], T], is_done: Callable[[T], object], seconds: float, *, min_pause: float = 0.3) -> T:
    """Call *poll* until *is_done* accepts its result or *seconds* have passed. Return the last result in either case.

    The pause between calls grows with the cost of a call and with the time spent waiting.
    """
    start = time.monotonic()
    while True:
        call_start = time.monotonic()
        answer = poll()
        now = time.monotonic()
        if is_done(answer) or now - start > seconds:
            return answer
        time.sleep(min(2.0, max(min_pause, 1.5 * (now - call_start), (now - start) / 10)))
