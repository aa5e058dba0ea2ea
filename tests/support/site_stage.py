"""In-memory sites that are shut down and powered on again."""

from __future__ import annotations

from pathlib import Path

from tests.support.drain_stage import SHARED_DISK_CONF, make_drain_world
from tests.support.in_memory.stage import Stage
from tests.support.in_memory.world import World


def make_site_world(count: int = 3) -> World:
    """Return a cluster with the default guests. The database VM 110 starts before VM 100, and VM 104 has ``onboot``."""
    model = make_drain_world(count)
    model.shared.confs["pve01", "qemu", 110] += "startup: order=1,up=30,down=240\n"
    model.shared.confs["pve02", "qemu", 100] += "startup: order=2\n"
    model.vm(104, "pve03" if count > 2 else "pve01", f"{SHARED_DISK_CONF.format(104)}onboot: 1\n", status="running")
    return model


def make_site_stage(directory: Path, *, version: str = "9.2.11") -> Stage:
    """Return an in-memory site with the guests of :func:`make_site_world`. Before 9.2, HA has no ``disarm-ha``."""
    world = make_site_world()
    for node in world.nodes.values():
        node.version = version
    return Stage(directory, world)


def disarm(stage: Stage, mode: str) -> None:
    """Disarm HA as an operator does, and wait until it is disarmed."""
    stage.run("pve01", f"ha-manager crm-command disarm-ha {mode}")
    stage.advance_time(30.0)
    stage.commands_run.clear()


def all_nodes_are_off(stage: Stage) -> bool:
    return not any(node.is_powered for node in stage.world.nodes.values())


def switch_on(stage: Stage, *names: str) -> None:
    """Power on the nodes in *names*, or all nodes, and wait until they have started their onboot guests."""
    stage.power_on(*names)
    stage.advance_time(3.0)


def site_after_power_on(directory: Path) -> Stage:
    """Return the default site after it was powered on again. HA is disarmed, and the guests are stopped."""
    stage = make_site_stage(directory)
    disarm(stage, "ignore")
    for node in stage.world.nodes.values():
        for guests in (node.vms, node.containers):
            guests.update(dict.fromkeys(guests, "stopped"))
    return stage
