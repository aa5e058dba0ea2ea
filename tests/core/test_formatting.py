"""Tests for formatting durations and byte counts in messages and tables."""

from __future__ import annotations

import pytest

from pvefleet.core.formatting import compact_size, size, span


@pytest.mark.parametrize(
    ("seconds", "text"),
    [(7.9, "7s"), (2520, "42m"), (7200, "2h"), (7260, "2h 1m"), (86400, "1d"), (273600, "3d 4h")],
)
def test_duration_is_formatted_with_at_most_two_units_and_omits_a_zero_unit(seconds: float, text: str) -> None:
    assert span(seconds) == text


@pytest.mark.parametrize(
    ("number", "long", "compact"),
    [
        (0, "0 B", "0B"),
        (1023, "1023 B", "1023B"),
        (1024, "1.0 KiB", "1.0K"),
        (3 << 29, "1.5 GiB", "1.5G"),
        (1 << 60, "1024.0 PiB", "1024.0P"),
    ],
)
def test_long_and_compact_byte_size_formats_choose_the_same_unit(number: int, long: str, compact: str) -> None:
    assert (size(number), compact_size(number)) == (long, compact)
