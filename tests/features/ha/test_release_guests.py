"""The checks of a requested HA state treat the legacy state ``enabled`` as ``started``."""

from __future__ import annotations

import pytest

from pvefleet.facts.pve.ha import HA
from pvefleet.features.ha.release_guests import has_requested_state, requested_state
from pvefleet.model.cluster import Cluster
from tests.support.in_memory.world import World

SID = "vm:100"


def cluster_with_state(state: str) -> Cluster:
    world = World()
    world.add(SID, "pve02", wanted=state)
    return world.facts(HA)


def test_the_legacy_state_enabled_is_read_as_started() -> None:
    assert requested_state(cluster_with_state("enabled"), sid=SID) == "started"


@pytest.mark.parametrize("planned", ["started", "enabled"])
@pytest.mark.parametrize(("current", "is_met"), [("started", True), ("enabled", True), ("stopped", False)])
def test_a_planned_state_matches_its_alias(planned: str, current: str, is_met: bool) -> None:
    """The journal of an earlier release may have ``enabled`` as the state to restore."""
    assert has_requested_state(cluster_with_state(current), sid=SID, state=planned, is_premise=True).met is is_met
