"""An in-memory cluster in which HA fails to start a guest."""

from __future__ import annotations

from pathlib import Path

from tests.support import ha_stage
from tests.support.ha_stage import HaCluster
from tests.support.scenarios.ha_manage_guests import CONF
from tests.support.stage import Stage


def guest_fails_to_start(directory: Path) -> Stage:
    """Return a cluster in which HA puts the stopped VM 100 into state error at the first attempt to start it."""
    world = HaCluster(3)
    world.vm(100, "pve01", CONF, status="stopped")
    world.add("vm:100", "pve01")
    world.ha_manager("set", "vm:100", "--state", "stopped")
    services = world.ha.manager["service_status"]
    services["vm:100"] = {"node": "pve01", "state": "stopped", "uid": "vm:100"}
    stage = ha_stage.make_ha_stage(directory, world)
    default_effects = stage.effects

    def fail_once(_stage: Stage, _node: str, argv: list[str]) -> None:
        world.ha_manager(*argv[1:])
        services["vm:100"]["state"] = "error"
        stage.effects = default_effects

    stage.effects = fail_once
    return stage
