"""HA's files may name a guest that exists no more: nothing is foretold of it, and it is in nobody's way."""

from __future__ import annotations

import pytest

from pvefleet.ha.what_if import Scenario, simulate_scenario
from tests.support.scenarios.ha_what_if import cluster, facts, fates


@pytest.mark.parametrize("crs", ["basic", "static"])
def test_one_that_was_destroyed_is_in_nobodys_way(crs: str) -> None:
    world = cluster()
    world.ha.datacenter = f"crs: ha={crs}\n"
    before = fates(simulate_scenario(facts(world), Scenario(drained=("pve01",))))

    world.add("vm:199", "pve01", exists=False)

    assert fates(simulate_scenario(facts(world), Scenario(drained=("pve01",)))) == before
