"""Divide lab tests into shards of consecutive tests, because consecutive tests share a lab.

The chunks of pytest-split each exceed their share of the time, which leaves no tests for the last shards.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from statistics import fmean


def consecutive_chunks(tests: Sequence[str], durations: Mapping[str, float], count: int) -> Iterator[Sequence[str]]:
    """Yield *count* chunks of similar duration. A chunk is empty only if there are fewer tests than chunks."""
    average = fmean([durations[test] for test in tests if test in durations] or [1.0])
    seconds = [durations.get(test, average) for test in tests]
    start = 0
    for later_chunks in range(count - 1, 0, -1):
        share, end = sum(seconds[start:]) / (later_chunks + 1), start + 1
        while end < len(tests) - later_chunks and sum(seconds[start:end]) + seconds[end] / 2 <= share:
            end += 1
        yield tests[start:end]
        start = end
    yield tests[start:]
