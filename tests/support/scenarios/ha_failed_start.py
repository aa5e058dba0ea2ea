"""An in-memory cluster in which HA fails to start a guest."""

from __future__ import annotations

from pathlib import Path

from tests.support.in_memory.stage import Stage
from tests.support.in_memory.world import World
from tests.support.scenarios.ha_manage_guests import CONF


def guest_fails_to_start(directory: Path) -> Stage:
    """Return a cluster in which HA puts the stopped VM 100 into state error at the first attempt to start it."""
    world = World(3)
    world.vm(100, "pve01", CONF, status="stopped")
    world.add("vm:100", "pve01", state="stopped", wanted="stopped", running=False, max_restart=0, max_relocate=0)
    world.obstacles["start", 100] = "no such bridge"
    return Stage(directory, world)
