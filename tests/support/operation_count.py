"""Count the work that a function does, independently of the speed and load of the processor."""

from __future__ import annotations

import sys
import threading
from collections import Counter
from collections.abc import Callable
from types import FrameType
from typing import Any


def count_operations(work: Callable[[], object]) -> int:
    """Return the number of Python lines, calls and returns that *work* executes. Each loop iteration counts."""
    count = 0

    def trace(_frame: FrameType, _event: str, _argument: object) -> Any:
        nonlocal count
        count += 1
        return trace

    previous = sys.gettrace()
    sys.settrace(trace)
    try:
        work()
    finally:
        sys.settrace(previous)
    return count


def count_product_lines(work: Callable[[], object]) -> Counter[tuple[str, int]]:
    """Return how often *work* and its threads execute each line of the product, by module and line number."""
    counts: Counter[tuple[str, int]] = Counter()

    def count_line(frame: FrameType, event: str, _argument: object) -> Any:
        if event == "line":
            counts[frame.f_globals["__name__"], frame.f_lineno] += 1
        return count_line

    def trace(frame: FrameType, _event: str, _argument: object) -> Any:
        return count_line if frame.f_globals.get("__name__", "").startswith(("pvefleet.", "parsers.")) else None

    previous, previous_in_threads = sys.gettrace(), threading.gettrace()
    threading.settrace(trace)
    sys.settrace(trace)
    try:
        work()
    finally:
        sys.settrace(previous)
        threading.settrace(previous_in_threads)
    return counts
