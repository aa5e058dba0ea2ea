"""Tests that the HA forecast ignores a resource whose guest no longer exists."""

from __future__ import annotations

import pytest

from pvefleet.features.ha.what_if import Scenario, simulate_scenario
from tests.support.scenarios.ha_what_if import make_what_if_world, predicted_outcomes, what_if_facts


@pytest.mark.parametrize("crs", ["basic", "static"])
def test_an_ha_resource_whose_guest_was_destroyed_does_not_affect_the_forecast(crs: str) -> None:
    world = make_what_if_world()
    world.ha.datacenter = f"crs: ha={crs}\n"
    before = predicted_outcomes(simulate_scenario(what_if_facts(world), Scenario(drained=("pve01",))))

    world.add("vm:199", "pve01", exists=False)

    assert predicted_outcomes(simulate_scenario(what_if_facts(world), Scenario(drained=("pve01",)))) == before
