"""A cluster model whose VM has three snapshots, and helpers that build and plan its rollback."""

from __future__ import annotations

from typing import Any

from pvefleet.engine import planning
from pvefleet.engine.acceptance import Accept
from pvefleet.snapshots.rollback import RollbackGuest
from tests.support.in_memory.node import NOW
from tests.support.in_memory.process import Process
from tests.support.in_memory.world import World, make_storage_world

RUN = "20261121-032104-0001"


def world_with_three_snapshots(*, ha: bool = False, replicated: bool = False, foreign: str = "") -> World:
    """Return a cluster with the running VM 100, whose ZFS disk has the snapshots ``one``, ``two`` and ``three``."""
    model = make_storage_world()
    if replicated:
        model.job("100-0", "pve02")
    else:
        model.vm(100, "pve01", "scsi0: local-zfs:vm-100-disk-0,size=4G\n", status="running")
    model["pve01"].vms[100] = "running"
    conf = model.config(100)
    disk = {"scsi0": conf.options["scsi0"]}
    for index, name in enumerate(("one", "two", "three")):
        conf.snapshots[name] = disk | {"snaptime": str(int(NOW) - 3000 + 1000 * index)}
        model.pools.snapshot("vm-100-disk-0", name, 3000 - 1000 * index, "pve01")
    conf.options["parent"] = "three"
    model.save(100, conf)
    if foreign:
        model.pools.snapshot("vm-100-disk-0", foreign, 10, "pve01")
    if ha:
        model.add("vm:100", "pve01", exists=False)
    return model


def make_rollback(name: str = "three", **options: Any) -> RollbackGuest:
    return RollbackGuest("100", name, int(NOW), **options)


def plan_rollback(process: Process, procedure: RollbackGuest, *accepts: Accept) -> planning.Planned:
    return planning.plan(procedure, process.run_context().observe(procedure.reads), accepts)
