"""Sets of addresses behave like Python's sets, and are parsed as the ipaddress module does."""

from __future__ import annotations

from collections.abc import Iterable
from ipaddress import IPv4Address

import pytest
from hypothesis import given
from hypothesis import strategies as st

from pvefleet.model.network.address_ranges import Addresses

NUMBERS = st.frozensets(st.integers(0, 15))


def addresses(numbers: Iterable[int]) -> Addresses:
    return Addresses.of(*(str(IPv4Address(number)) for number in numbers))


@pytest.mark.slow
@given(NUMBERS, NUMBERS)
def test_address_set_operations_agree_with_python_sets(left: frozenset[int], right: frozenset[int]) -> None:
    assert addresses(left) & addresses(right) == addresses(left & right)
    assert addresses(left) | addresses(right) == addresses(left | right)
    assert addresses(left) - addresses(right) == addresses(left - right)


def test_address_set_operations_handle_the_lowest_and_highest_ip_address() -> None:
    everything, ends = Addresses.of("0.0.0.0/0", "::/0"), Addresses.of("0.0.0.0", "ffff:" * 7 + "ffff")

    assert (everything - ends) | ends == everything
    assert everything - (everything - ends) == ends


@pytest.mark.parametrize("text", ["10.0.0.256", "10.0.0.01", "10.0.0", "10.0.0.1/33", "10.0.0.1\n"])
def test_address_set_parser_returns_none_for_an_invalid_address(text: str) -> None:
    assert Addresses.parse(text) is None
