"""Tests that the HA forecast ignores a resource whose guest no longer exists."""

from __future__ import annotations

import pytest

from pvefleet.ha.what_if import Scenario, simulate_scenario
from tests.support.scenarios.ha_what_if import cluster, facts, fates


@pytest.mark.parametrize("crs", ["basic", "static"])
def test_an_ha_resource_whose_guest_was_destroyed_does_not_affect_the_forecast(crs: str) -> None:
    world = cluster()
    world.ha.datacenter = f"crs: ha={crs}\n"
    before = fates(simulate_scenario(facts(world), Scenario(drained=("pve01",))))

    world.add("vm:199", "pve01", exists=False)

    assert fates(simulate_scenario(facts(world), Scenario(drained=("pve01",)))) == before
