"""Drain plans, drills and the firewall check do work in proportion to their input."""

from __future__ import annotations

import pytest

from benchmarks.firewall_workload import WORKSTATION, firewall_check
from benchmarks.growth import WORKLOADS
from tests.support.operation_count import count_operations


@pytest.mark.slow
@pytest.mark.parametrize("name", WORKLOADS)
def test_ten_times_the_guests_cost_at_most_twelve_times_the_operations(name: str) -> None:
    small, large = WORKLOADS[name](3, 60), WORKLOADS[name](3, 600)
    assert large() == 10 * small() > 0

    assert count_operations(large) <= 12 * count_operations(small)


def test_each_address_of_a_block_list_adds_few_operations_to_the_firewall_check() -> None:
    small, large = firewall_check(100), firewall_check(1100)
    assert firewall_check(1)() == [f"the firewall of pve01 blocks SSH for this workstation ({WORKSTATION})"]

    assert count_operations(large) - count_operations(small) < 1000 * 100
