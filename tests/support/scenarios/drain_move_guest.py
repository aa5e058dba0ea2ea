"""An in-memory cluster with HA guests to migrate."""

from __future__ import annotations

from pathlib import Path

from tests.support.drain_stage import SHARED_DISK_CONF, make_empty_world, with_storages
from tests.support.in_memory.stage import Stage


def make_ha_migration_stage(directory: Path, *, loses: int = 0) -> Stage:
    """Return a cluster with the HA guests 100 and 101 and the non-HA guest 102, all running on pve02.

    The CRM loses the first *loses* commands.
    """
    world = with_storages(make_empty_world())
    for vmid in (100, 101, 102):
        world.vm(vmid, "pve02", f"name: vm{vmid}\n{SHARED_DISK_CONF.format(vmid)}", status="running")
    for vmid in (100, 101):
        world.add(f"vm:{vmid}", "pve02")
    stage = Stage(directory, world)
    stage.ignore("^ha-manager crm-command", times=loses)
    return stage


def node_of_ha_resource(stage: Stage, sid: str = "vm:100") -> str:
    return str(stage.world.ha.manager["service_status"][sid]["node"])
