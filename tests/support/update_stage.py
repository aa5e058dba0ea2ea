"""An in-memory cluster whose nodes have packages to upgrade."""

from __future__ import annotations

from pathlib import Path

from tests.support.drain_stage import make_drain_world
from tests.support.in_memory.stage import Stage

MINOR_UPGRADE = "Inst pve-manager [9.2.11] (9.2.12 Proxmox Debian Repository:stable [all])\n"


def make_update_stage(directory: Path) -> Stage:
    """Return an in-memory cluster with guests, in which every node has a pending upgrade."""
    world = make_drain_world()
    for node in world.nodes.values():
        node.packages.pending = node.packages.mirror = MINOR_UPGRADE
    return Stage(directory, world)
