"""An in-memory cluster whose guests write while jobs replicate, and whose node pve02 fails and returns."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

from lab.pve.cfs import CommandError
from tests.support.failover_stage import make_proof
from tests.support.in_memory.node import NOW
from tests.support.in_memory.programs import guests, replication
from tests.support.in_memory.stage import Stage
from tests.support.in_memory.world import make_storage_world


def make_write_tracking_stage(directory: Path) -> Stage:
    """Return three healthy nodes. VMs 100 and 101 run on pve02 with replicas on pve03; 101 also has one on pve01."""
    world = make_storage_world()
    for vmid, targets in ((100, ("pve03",)), (101, ("pve03", "pve01"))):
        world.vm(vmid, "pve02", f"onboot: 1\nscsi0: local-zfs:vm-{vmid}-disk-0,size=4G\n", status="running")
        for number, target in enumerate(targets):
            world.job(f"{vmid}-{number}", target, on="pve02", exists=False)
    world.add_disks()
    run_replication(stage := Stage(directory, world))
    return stage


def write(stage: Stage) -> None:
    """Make every running guest write once."""
    volumes = (volume for volumes in stage.world.pools.volumes.values() for volume in volumes.values())
    guests.write(stage.world, 1 + max(max(volume.writes, default=0) for volume in volumes))


def run_replication(stage: Stage) -> None:
    """Run every enabled job on a quorate node, as the scheduler does when the jobs are due."""
    for name in filter(stage.world.is_writable, stage.world.nodes):
        for job in replication.adopt_jobs(stage.world, name):
            with suppress(CommandError):
                if not job.is_disabled:
                    stage.wait_for(name, replication.run_job(stage, job))


def rest(stage: Stage) -> None:
    """Shut down every running guest on a node that is not isolated, and take its nightly snapshot."""
    world = stage.world
    for vmid, name in world.running_on.items():
        if not world[name].partition:
            world[name].vms[vmid] = "stopped"
            for disk in world.disks(vmid, name).values():
                world.pools.take_snapshot(disk, f"nightly-{max(disk.writes, default=0)}", stage.now)


def die(stage: Stage) -> None:
    """Cut the power of pve02."""
    stage.world["pve02"].partition = 0
    stage.world.kill("pve02")
    _record_membership_change(stage)
    stage.proofs = (make_proof("pve02"),)


def isolate(stage: Stage) -> None:
    """Isolate pve02 from the other nodes. Its guests keep running."""
    stage.world["pve02"].partition = 1
    _record_membership_change(stage)
    stage.proofs = (make_proof("pve02", suffices=False),)


def _record_membership_change(stage: Stage) -> None:
    """Record the time of a membership change, and advance the node clocks, which are otherwise fixed, past it."""
    stage.world.changed_at = int(stage.now)
    stage.world.ha.lrm_ages["pve02"] = 4
    for node in stage.world.nodes.values():
        node.clock = stage.now + 1.0 - NOW


def heal(stage: Stage) -> None:
    """Reconnect pve02 to the other nodes."""
    stage.world["pve02"].partition = 0
    stage.proofs = ()
