"""An in-memory cluster from which a node with guests is drained and removed."""

from __future__ import annotations

from pathlib import Path

from pvefleet.features.membership.remove import RemoveNode
from tests.support.drain_stage import make_drain_world
from tests.support.in_memory.stage import Stage
from tests.support.in_memory.world import World
from tests.support.scenarios.joining_remove_node import confirm_power_offs

DRAIN_AND_REMOVE = RemoveNode(("pve02",), provable=True, drain=True)


def make_drain_and_remove_stage(directory: Path) -> Stage:
    """Return four nodes with the default guests, and with VM 105 on pve02, which is replicated to pve03."""
    world = make_drain_world(4)
    world.vm(105, "pve02", "memory: 512\nscsi0: local-zfs:vm-105-disk-0,size=4G\n", status="running")
    world.job("105-0", "pve03", on="pve02", exists=False)
    world.add_replicas(105, "pve02", "pve03")
    return confirm_power_offs(Stage(directory, world))


def add_guest_replicated_to_pve02(world: World) -> None:
    world.vm(106, "pve01", "memory: 512\nscsi0: local-zfs:vm-106-disk-0,size=4G\n", status="running")
    world.job("106-0", "pve02", on="pve01", exists=False)
    world.add_replicas(106, "pve01", "pve02")


def make_incoming_job_stage(directory: Path) -> Stage:
    """Return the same nodes with VM 106 on pve01, which is replicated to the leaving pve02."""
    stage = make_drain_and_remove_stage(directory)
    add_guest_replicated_to_pve02(stage.world)
    return stage
