"""Tests for the division of lab tests into shards."""

from __future__ import annotations

from hypothesis import given
from hypothesis import strategies as st

from tests.runner.chunks import consecutive_chunks


@given(st.lists(st.none() | st.floats(0, 1000), max_size=30), st.integers(1, 10))
def test_every_test_is_in_one_chunk_and_no_chunk_is_needlessly_empty(seconds: list[float | None], count: int) -> None:
    tests = [str(number) for number in range(len(seconds))]
    durations = {test: duration for test, duration in zip(tests, seconds, strict=True) if duration is not None}

    chunks = list(consecutive_chunks(tests, durations, count))

    assert len(chunks) == count
    assert [test for chunk in chunks for test in chunk] == tests
    assert sum(map(bool, chunks)) == min(count, len(tests))


def test_the_tests_after_a_long_test_are_divided_evenly() -> None:
    durations = dict.fromkeys("bcdefg", 1) | {"a": 100}

    assert list(consecutive_chunks("abcdefg", durations, 3)) == ["a", "bcd", "efg"]
