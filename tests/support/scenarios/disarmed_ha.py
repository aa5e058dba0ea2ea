"""Setup and helpers that tests/ha/test_disarmed_ha.py shares with other tests."""

from __future__ import annotations

from pathlib import Path

from tests.support.ha_world import HaWorld
from tests.support.stage import Stage, restarts

RUN = "20261121-032104-0001"
DISARM, ARM = "ha-manager crm-command disarm-ha freeze", "ha-manager crm-command arm-ha"


def orders(stage: Stage, name: str, argv: list[str]) -> None:
    """Restarts, and what the HA manager makes of its orders some rounds later."""
    restarts(stage, name, argv)
    world = stage.world
    assert isinstance(world, HaWorld)
    services = world.ha.manager["service_status"]

    def disarmed() -> None:
        # Unless it has been armed again in the meantime.
        if "disarm" in world.ha.manager:
            world.ha.manager["disarm"] = {"mode": "freeze", "state": "disarmed"}
            world.armed.clear()

    def active() -> None:
        services["vm:100"]["state"] = "started"
        world.armed |= {"pve01", "pve02"}

    if "disarm-ha" in argv:
        world.ha.manager["disarm"] = {"mode": "freeze", "state": "disarming"}
        services["vm:100"]["state"] = "freeze"
        stage.later(18.0, disarmed)
    elif "arm-ha" in argv:
        stage.later(6.0, lambda: world.ha.manager.pop("disarm", None))
        stage.later(26.0, active)


def staged(folder: Path) -> Stage:
    """Three nodes; a guest under HA runs on pve02, the manager is on pve01."""
    world = HaWorld(3)
    world.add("vm:100", "pve02")
    return Stage(folder, world, orders)


def disarmed(folder: Path) -> Stage:
    """The same after somebody has disarmed it."""
    stage = staged(folder)
    orders(stage, "pve01", DISARM.split())
    stage.pass_time(20)
    return stage


def asked(stage: Stage) -> list[str]:
    return [line for _, line in stage.asked]
