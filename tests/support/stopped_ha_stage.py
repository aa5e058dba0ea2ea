"""An in-memory cluster on Proxmox VE 9.1, where HA is disarmed by stopping its services."""

from __future__ import annotations

from pathlib import Path

from tests.support.in_memory.stage import Stage
from tests.support.in_memory.world import World


def make_stopped_ha_stage(directory: Path, *, version: str = "9.1.4") -> Stage:
    """Return three nodes. The HA resource vm:100 runs on pve02, and the master CRM runs on pve01."""
    world = World(3)
    world.add("vm:100", "pve02")
    for node in world.nodes.values():
        node.version = version
    return Stage(directory, world)
