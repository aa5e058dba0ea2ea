"""In-memory clusters in which guests are owed a start or a hold."""

from __future__ import annotations

import json
from pathlib import Path

from pvefleet.features.guests import owed_program
from pvefleet.features.guests.backup import hold_program
from pvefleet.model.guests.identity import identity_from_options
from tests.support.drain_stage import SHARED_DISK_CONF, make_empty_world, with_storages
from tests.support.in_memory.call import Call
from tests.support.in_memory.node import NOW
from tests.support.in_memory.stage import Stage
from tests.support.in_memory.world import World

POOL_JOB = "vzdump: nightly\n\tenabled 1\n\tpool servers\n\tschedule 02:00\n\tstorage nas\n"


def vm_conf(vmid: int, *, generation: int = 0) -> str:
    """Return the configuration of a VM on shared storage. Another *generation* is another guest with this VMID."""
    return f"{SHARED_DISK_CONF.format(vmid)}smbios1: uuid=00000000-0000-4000-8000-{generation:06d}{vmid:06d}\n"


def make_plain_world() -> World:
    """Return a cluster in which the VMs 101, 102 and 103 run on one node each, without onboot or HA."""
    world = make_empty_world()
    for vmid, node in ((101, "pve01"), (102, "pve02"), (103, "pve03")):
        world.vm(vmid, node, vm_conf(vmid), status="running")
    return with_storages(world)


def make_plain_stage(directory: Path) -> Stage:
    """Return the cluster of :func:`make_plain_world`. Its starts and stops are listed in the task history."""
    stage = Stage(directory, make_plain_world(), is_live=True)
    stage.after(r"^qm (start|stop|shutdown) ", _log_task)
    return stage


def _log_task(call: Call) -> None:
    call.world.finished_task(call.name, f"qm{call.argv[1]}", int(call.argv[2]), at=call.stage.now)


def owe_start(world: World, vmid: int = 103) -> None:
    """Stop a VM, and record that it should be running."""
    world.statuses(vmid)[vmid] = "stopped"
    start = {"by": "cluster.start", "event": "20261121-030000-0001", "since": int(NOW) - 600}
    start |= {"reason": "pve03 was unreachable", "identity": identity_from_options("qemu", world.config(vmid).options)}
    world.shared.files[owed_program.RECORD] = json.dumps({"format": 1, "guests": {vmid: start}})


class _SharedFiles:
    def __init__(self, world: World) -> None:
        self.world = world

    def read(self, path: str) -> str:
        if path.endswith(".conf"):
            return self.world.shared.confs[self.world.place(int(Path(path).stem))]
        return self.world.shared.files.get(path, "")

    def edit(self, path: str, change) -> None:
        if text := change(self.read(path)):
            self.world.shared.files[path] = text

    def guest_configs(self) -> dict[int, str]:
        return {vmid: f"nodes/{node}/qemu-server/{vmid}.conf" for vmid, node in self.world.owners.items()}


def hold_pool_member(world: World, by: str = "node.restore") -> None:
    """Stop and hold VM 102, which shares a pool and its backup job with VM 101."""
    world["pve02"].vms[102] = "stopped"
    world.shared.files |= {"user.cfg": "pool:servers::101,102::\n", "jobs.cfg": POOL_JOB}
    hold_program.hold(_SharedFiles(world), [102], by, int(NOW) - 600)


def destroy(world: World, vmid: int) -> None:
    del world.statuses(vmid)[vmid], world.shared.confs[world.place(vmid)]


def delete_held_guest(world: World) -> None:
    hold_pool_member(world)
    destroy(world, 102)


def stage_with_owed_guests(directory: Path) -> Stage:
    """Return a cluster in which VM 102 is held and VM 103 should be running."""
    world = make_plain_world()
    hold_pool_member(world)
    owe_start(world)
    return Stage(directory, world)
