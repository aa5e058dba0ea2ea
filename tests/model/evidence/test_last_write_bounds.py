"""Tests the bounds for the last write of a node's guests, which are derived from its last LRM status update."""

from __future__ import annotations

from pvefleet.model.evidence.last_write import last_write_bounds
from pvefleet.model.ha.state import build_ha_model
from tests.support.in_memory.node import NOW
from tests.support.in_memory.world import World


def test_a_node_that_is_still_a_member_has_no_failure_time_and_may_have_written_until_now() -> None:
    world = World(3)
    world.add("vm:100", "pve02")
    facts = world.ha_facts()

    bounds = last_write_bounds(build_ha_model(facts), "pve02", missed=0, now=NOW, died=None)

    assert (bounds.gone, bounds.latest) == (0, int(NOW))
