"""An in-memory cluster whose node pve02 fails, and returns with the unreplicated data of its former guests."""

from __future__ import annotations

from pathlib import Path

from tests.support.drain_stage import make_empty_world
from tests.support.failover_stage import make_proof
from tests.support.in_memory.stage import Stage
from tests.support.in_memory.state.pools import DATA
from tests.support.write_tracking_stage import run_replication


def running_cluster(
    directory: Path, *, ha: bool = False, vmids: tuple[int, ...] = (100,), disk: int = 0, version: str = ""
) -> Stage:
    """Return a cluster whose VMs write on pve02 and have replicas on pve03. With *ha*, HA prefers pve02 for VM 100."""
    world = make_empty_world()
    for node in world.nodes.values():
        node.version = version or node.version
    for vmid in vmids:
        config = f"memory: 512\nonboot: 1\nscsi0: local-zfs:vm-{vmid}-disk-{disk},size=4G\n"
        world.vm(vmid, "pve02", config, status="running")
        world.job(f"{vmid}-0", "pve03", on="pve02", exists=False)
    if ha:
        world.add("vm:100", "pve02")
    if ha and version.startswith("8."):
        world.group("home", "pve02:2,pve03:1", more="\trestricted 1\n")
        world.set_ha_options("vm:100", group="home")
    elif ha:
        world.node_affinity("home", "vm:100", "pve02:2,pve03:1", strict=True)
    world.add_disks()
    stage = Stage(directory, world, is_live=True)
    run_replication(stage)
    stage.advance_time(60)
    return stage


def lose_pve02(stage: Stage) -> None:
    """Power pve02 off, with the evidence that a failover needs."""
    stage.power_off("pve02")
    stage.world.changed_at, stage.proofs = int(stage.now), (make_proof("pve02"),)
    stage.advance_time(30)


def bring_back_pve02(stage: Stage) -> None:
    """Power pve02 on, after VM 100 has been recovered on pve03."""
    assert stage.world.running_on[100] == "pve03", "the guest was not recovered"
    stage.power_on("pve02")
    stage.advance_time(60)


def salvaged_disks(stage: Stage) -> list[str]:
    """Return the names of the salvaged volumes on pve02."""
    names = (dataset.removeprefix(f"{DATA}/") for dataset in stage.world.pools.volumes["pve02"])
    return sorted(name for name in names if name.startswith("salvage-"))
