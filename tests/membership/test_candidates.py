"""Who is to join, with which addresses."""

from __future__ import annotations

import pytest

from pvefleet.cluster.preflight_report import Candidate
from pvefleet.core.errors import UsageError
from pvefleet.core.inventory import Endpoint, NodeEntry
from pvefleet.membership.candidates import select_candidates

PVE04 = NodeEntry("pve04", "pve04", "lab", Endpoint("192.0.2.4", 22), links=((0, "10.77.0.4"), (1, "10.78.0.4")))
PVE05 = NodeEntry("pve05", "pve05", "lab", Endpoint("192.0.2.5", 22))


def test_a_candidate_has_the_addresses_of_the_inventory() -> None:
    assert select_candidates([PVE04]) == (Candidate("pve04", ((0, "10.77.0.4"), (1, "10.78.0.4"))),)


def test_the_command_line_wins_link_by_link() -> None:
    four, five = select_candidates([PVE04, PVE05], ["pve04:1=10.79.0.4", "pve05:0=fd00::5"], votes=2)
    assert four == Candidate("pve04", ((0, "10.77.0.4"), (1, "10.79.0.4")), 2)
    assert five == Candidate("pve05", ((0, "fd00::5"),), 2)


def test_a_link_of_the_inventory_can_be_left_out() -> None:
    assert select_candidates([PVE04], ["pve04:1=none"]) == (Candidate("pve04", ((0, "10.77.0.4"),)),)


@pytest.mark.parametrize("text", ["pve04=10.77.0.4", "pve04:0", "pve04:x=10.77.0.4", "pve04:0=", "pve09:0=10.77.0.9"])
def test_an_address_says_node_link_and_address(text: str) -> None:
    with pytest.raises(UsageError):
        select_candidates([PVE04], [text])
