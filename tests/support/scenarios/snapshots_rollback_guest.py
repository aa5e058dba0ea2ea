"""Cluster models whose VM has snapshots, and helpers that build and plan its rollback."""

from __future__ import annotations

from typing import Any

from pvefleet.engine import planning
from pvefleet.engine.acceptance import Accept
from pvefleet.features.snapshots.rollback import RollbackGuest
from tests.support.in_memory.node import NOW
from tests.support.in_memory.process import Process
from tests.support.in_memory.world import World, make_storage_world
from tests.support.plans import facts_for

RUN = "20261121-032104-0001"
TPM, OLD_MACHINE = "tpmstate0: san:vm-100-disk-1.qcow2,size=4M\n", "machine: pc-q35-9.2+pve1\n"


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


def world_with_chain(line: str = "", *, status: str = "running", free_gib: int = 4000) -> World:
    """Return a cluster whose VM 100 has the snapshots ``one`` and ``two`` in a volume chain on LVM."""
    world, options = make_storage_world(), f"scsi0: san:vm-100-disk-0.qcow2,size=2000G\n{line}"
    snapshots = f"\n[one]\n{options}snaptime: 1000\n\n[two]\n{options}parent: one\nsnaptime: 2000\n"
    world.vm(100, "pve01", f"{options}parent: two\n{snapshots}", status=status)
    forms = ("vm-100-disk-{}.qcow2", "snap_vm-100-disk-{}_one.qcow2", "snap_vm-100-disk-{}_two.qcow2")
    world.storage_contents["pve01"] = {("san", "lvm"): tuple(form.format(disk) for form in forms for disk in (0, 1))}
    row = f"san lvm active {4100 << 20} {4100 - free_gib << 20} {free_gib << 20} 1%"
    world.override("room-storages", (0, f"Name Type Status Total Used Available %\n{row}\n", ""))
    return world


def make_rollback(name: str = "three", **options: Any) -> RollbackGuest:
    return RollbackGuest("100", name, int(NOW), **options)


def plan_rollback(process: Process, procedure: RollbackGuest, *accepts: Accept) -> planning.Planned:
    return planning.plan(procedure, facts_for(procedure, process.run_context(), accepts), accepts)
