"""An in-memory cluster in which HA can be disarmed and armed with CRM commands."""

from __future__ import annotations

from pathlib import Path

from tests.support.in_memory.stage import Stage
from tests.support.in_memory.world import World

RUN = "20261121-032104-0001"
DISARM, ARM = "ha-manager crm-command disarm-ha freeze", "ha-manager crm-command arm-ha"


def stage_with_armed_ha(directory: Path) -> Stage:
    """Return three nodes. An HA guest runs on pve02, and the master CRM runs on pve01."""
    world = World(3)
    world.add("vm:100", "pve02")
    return Stage(directory, world)


def stage_with_disarmed_ha(directory: Path) -> Stage:
    """Return the cluster of :func:`stage_with_armed_ha` after an operator has disarmed HA."""
    stage = stage_with_armed_ha(directory)
    stage.run("pve01", DISARM)
    stage.advance_time(30)
    stage.commands_run.clear()
    return stage
