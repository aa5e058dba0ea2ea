"""An in-memory cluster in which HA can be disarmed and armed with CRM commands."""

from __future__ import annotations

from pathlib import Path

from tests.support.in_memory.world import World
from tests.support.stage import Stage, apply_corosync_restart

RUN = "20261121-032104-0001"
DISARM, ARM = "ha-manager crm-command disarm-ha freeze", "ha-manager crm-command arm-ha"


def apply_command(stage: Stage, name: str, argv: list[str]) -> None:
    """Apply a corosync restart, or a CRM command that disarms or arms HA some rounds later."""
    apply_corosync_restart(stage, name, argv)
    world = stage.world
    assert isinstance(world, World)
    services = world.ha.manager["service_status"]

    def finish_disarming() -> None:
        # HA may have been armed again in the meantime.
        if "disarm" in world.ha.manager:
            world.ha.manager["disarm"] = {"mode": "freeze", "state": "disarmed"}
            world.armed.clear()

    def finish_arming() -> None:
        services["vm:100"]["state"] = "started"
        world.armed |= {"pve01", "pve02"}

    if "disarm-ha" in argv:
        world.ha.manager["disarm"] = {"mode": "freeze", "state": "disarming"}
        services["vm:100"]["state"] = "freeze"
        stage.call_later(18.0, finish_disarming)
    elif "arm-ha" in argv:
        stage.call_later(6.0, lambda: world.ha.manager.pop("disarm", None))
        stage.call_later(26.0, finish_arming)


def stage_with_armed_ha(directory: Path) -> Stage:
    """Return three nodes. An HA guest runs on pve02, and the master CRM runs on pve01."""
    world = World(3)
    world.add("vm:100", "pve02")
    return Stage(directory, world, apply_command)


def stage_with_disarmed_ha(directory: Path) -> Stage:
    """Return the cluster of :func:`stage_with_armed_ha` after an operator has disarmed HA."""
    stage = stage_with_armed_ha(directory)
    apply_command(stage, "pve01", DISARM.split())
    stage.advance_time(20)
    return stage


def native_commands(stage: Stage) -> list[str]:
    return [line for _, line in stage.commands_run]
