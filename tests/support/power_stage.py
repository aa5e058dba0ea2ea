"""In-memory clusters in which guests are started, stopped, rebooted and resumed."""

from __future__ import annotations

from pathlib import Path

from tests.support import drain_stage
from tests.support.drain_stage import SHARED_DISK_CONF, make_empty_world
from tests.support.in_memory.stage import Stage


def make_power_stage(directory: Path, status: str = "running") -> Stage:
    """Return an in-memory cluster with VMs 100 and 101 on pve01, and CT 102 and the HA resource vm:103 on pve02.

    VM 101 starts first and has a startup delay, and CT 102 starts second. The other guests have no startup order.
    """
    world = make_empty_world()
    world.vm(100, "pve01", SHARED_DISK_CONF.format(100), status=status)
    world.vm(101, "pve01", SHARED_DISK_CONF.format(101) + "startup: order=1,up=20,down=300\n", status=status)
    world.ct(102, "pve02", "memory: 512\nstartup: order=2\n", status=status)
    world.vm(103, "pve02", SHARED_DISK_CONF.format(103), status=status)
    state = "started" if status == "running" else "stopped"
    world.add("vm:103", "pve02", state=state, wanted=state, running=status == "running")
    return Stage(directory, drain_stage.with_storages(world))


def stage_with_stopped_guests(directory: Path) -> Stage:
    """Return the cluster of :func:`make_power_stage` with all guests stopped."""
    return make_power_stage(directory, "stopped")


def stage_with_paused_vm(directory: Path) -> Stage:
    """Return the cluster of :func:`make_power_stage` with VM 100 paused."""
    stage = make_power_stage(directory)
    stage.world.qemu_states[100] = "paused"
    return stage
