"""Tests for ``ha.status`` with a guest selector."""

from __future__ import annotations

import pytest

from pvefleet.core.errors import ExitCode, UsageError
from pvefleet.features.ha.status_command import ha_status
from tests.support.fleets import fleet_of
from tests.support.in_memory.world import World


def test_an_ha_status_selector_limits_resources_rules_and_their_findings() -> None:
    world = World(3)
    world.add("vm:100", "pve01")
    world.add("vm:101", "pve02", state="error", running=False)
    world.node_affinity("first", "vm:100", "pve01")
    world.node_affinity("second", "vm:101", "pve02")

    healthy, failed = ha_status(fleet_of(world), "100"), ha_status(fleet_of(world), "@node-pve02")

    assert ([row.sid for row in healthy.services], [rule.name for rule in healthy.rules]) == (["vm:100"], ["first"])
    assert not [finding for finding in healthy.findings if "101" in finding.message]
    assert healthy.exit_code == ExitCode.OK
    assert ([row.sid for row in failed.services], failed.exit_code) == (["vm:101"], ExitCode.CRITICAL)
    with pytest.raises(UsageError):
        ha_status(fleet_of(world), "999")
