"""In-memory clusters whose guests write on pve02, and in which pve02 fails and returns with unreplicated data."""

from __future__ import annotations

from pathlib import Path

from tests.support.drain_stage import make_empty_world
from tests.support.failover_stage import make_proof
from tests.support.in_memory.stage import Stage
from tests.support.write_tracking_stage import run_replication


def make_replicating_stage(directory: Path, *, ha: bool = False, disk: int = 0) -> Stage:
    """Return a cluster whose VM 100 writes on pve02 and has a replica on pve03. With *ha*, a rule prefers pve02."""
    world = make_empty_world()
    config = f"memory: 512\nonboot: 1\nscsi0: local-zfs:vm-100-disk-{disk},size=4G\n"
    world.vm(100, "pve02", config, status="running")
    world.job("100-0", "pve03", on="pve02", exists=False)
    if ha:
        world.add("vm:100", "pve02")
        world.node_affinity("home", "vm:100", "pve02:2,pve03:1", strict=True)
    world.add_disks()
    stage = Stage(directory, world, is_live=True)
    run_replication(stage)
    stage.advance_time(60)
    return stage


def lose_pve02(stage: Stage) -> None:
    stage.power_off("pve02")
    stage.world.changed_at, stage.proofs = int(stage.now), (make_proof("pve02"),)
    stage.advance_time(30)


def bring_back_pve02(stage: Stage) -> None:
    assert stage.world.running_on[100] == "pve03", "the guest was not recovered"
    stage.power_on("pve02")
    stage.proofs = ()
    stage.advance_time(60)
