"""The task history that Proxmox VE keeps on each node, which tells pvefleet what has happened to a guest."""

from __future__ import annotations

from contextlib import contextmanager
from unittest.mock import patch

from lab.pve.cfs import CommandError
from tests.support.in_memory.programs import guests as native
from tests.support.in_memory.programs import power


@contextmanager
def logging_tasks():
    """Let each start, shutdown and migration of a guest leave its task, and also each clean shutdown of a node."""
    start, migrate, shut_down, shut_down_node = native.start, native.migrate, native.shut_down, power.shut_down

    def log(stage, node, vmid, verb, status="OK"):
        kind = f"vz{verb}" if native.is_container(stage.world, vmid) else f"qm{verb}".replace("qmm", "qm")
        stage.world.finished_task(node, kind, vmid, at=stage.now, status=status)

    def logged_start(stage, node, vmid, **options):
        world = stage.world
        is_thin = world.owner(vmid) == node and "local-lvm:" in world.shared.confs[world.place(vmid)]
        if is_thin and not world.plain_disks(vmid, node):
            # The model of a start checks only the volumes on ZFS.
            world[node].failed_starts[vmid] = f"no such logical volume pve/vm-{vmid}-disk-0"
            raise CommandError(world[node].failed_starts[vmid])
        start(stage, node, vmid, **options)
        log(stage, node, vmid, "start")

    def logged_migrate(stage, source, vmid, target, **options):
        try:
            result = yield from migrate(stage, source, vmid, target, **options)
        except CommandError:
            log(stage, source, vmid, "migrate", "migration aborted")
            raise
        log(stage, source, vmid, "migrate")
        if target in stage.world.nodes_running(vmid):
            log(stage, target, vmid, "start")
        return result

    def logged_shut_down(stage, node, vmid, timeout, **options):
        result = yield from shut_down(stage, node, vmid, timeout, **options)
        log(stage, node, vmid, "shutdown")
        return result

    def logged_shut_down_node(stage, node, verb):
        stage.world.finished_task(node, "stopall", "", at=stage.now)
        return shut_down_node(stage, node, verb)

    with (
        patch.multiple(native, start=logged_start, migrate=logged_migrate, shut_down=logged_shut_down),
        patch.object(power, "shut_down", logged_shut_down_node),
    ):
        yield
