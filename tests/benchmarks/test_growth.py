"""Drain plans and drills do work in proportion to the number of guests."""

from __future__ import annotations

import pytest

from benchmarks.growth import WORKLOADS
from tests.support.operations import count_operations


@pytest.mark.slow
@pytest.mark.parametrize("name", WORKLOADS)
def test_ten_times_the_guests_cost_at_most_twelve_times_the_operations(name: str) -> None:
    small, large = WORKLOADS[name](3, 60), WORKLOADS[name](3, 600)
    assert large() == 10 * small() > 0

    assert count_operations(large) <= 12 * count_operations(small)
