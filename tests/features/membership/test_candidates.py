"""Test how the joining nodes and their link addresses are selected from the inventory and the command line."""

from __future__ import annotations

import pytest

from pvefleet.core.errors import UsageError
from pvefleet.core.inventory import Endpoint, NodeEntry
from pvefleet.features.membership.candidates import select_candidates
from pvefleet.features.membership.preflight_records import Candidate

PVE04 = NodeEntry("pve04", "pve04", "lab", Endpoint("192.0.2.4", 22), links=((0, "10.77.0.4"), (1, "10.78.0.4")))
PVE05 = NodeEntry("pve05", "pve05", "lab", Endpoint("192.0.2.5", 22))


def test_join_candidate_gets_its_link_addresses_from_the_inventory() -> None:
    assert select_candidates([PVE04]) == (Candidate("pve04", ((0, "10.77.0.4"), (1, "10.78.0.4"))),)


def test_command_line_address_overrides_the_inventory_for_that_link_only() -> None:
    pve04, pve05 = select_candidates([PVE04, PVE05], ["pve04:1=10.79.0.4", "pve05:0=fd00::5"], votes=2)
    assert pve04 == Candidate("pve04", ((0, "10.77.0.4"), (1, "10.79.0.4")), 2)
    assert pve05 == Candidate("pve05", ((0, "fd00::5"),), 2)


def test_address_none_omits_an_inventory_link_from_the_join_candidate() -> None:
    assert select_candidates([PVE04], ["pve04:1=none"]) == (Candidate("pve04", ((0, "10.77.0.4"),)),)


@pytest.mark.parametrize("text", ["pve04=10.77.0.4", "pve04:0", "pve04:x=10.77.0.4", "pve04:0=", "pve09:0=10.77.0.9"])
def test_join_address_option_is_rejected_when_malformed_or_for_an_unknown_node(text: str) -> None:
    with pytest.raises(UsageError):
        select_candidates([PVE04], [text])
