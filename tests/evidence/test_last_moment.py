"""Until when a node's guests may have written, by its last report to HA."""

from __future__ import annotations

from pvefleet.cluster.ha_model import build_ha_model
from pvefleet.cluster.membership import membership
from pvefleet.evidence.last_write import last_write_bounds
from tests.support.ha_world import HaWorld
from tests.support.world import NOW


def test_a_node_that_nobody_misses_has_no_end() -> None:
    world = HaWorld(3)
    world.add("vm:100", "pve02")
    facts = world.ha_facts()

    found = last_write_bounds(build_ha_model(facts, membership(facts)), "pve02", missed=0, now=NOW, died=None)

    assert (found.gone, found.latest) == (0, int(NOW))
