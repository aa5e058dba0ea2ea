"""Setup and helpers that tests/snapshots/test_rollback_guest.py shares with other tests."""

from __future__ import annotations

from typing import Any

from pvefleet.engine import planning
from pvefleet.engine.acceptance import Accept
from pvefleet.snapshots.rollback import RollbackGuest
from tests.support.snapshot_stage import SnapshotWorld
from tests.support.stage import Process
from tests.support.world import NOW

RUN = "20261121-032104-0001"


def world(*, ha: bool = False, replicated: bool = False, foreign: str = "") -> SnapshotWorld:
    """A machine that runs, with snapshots one to three on its ZFS disk."""
    made = SnapshotWorld()
    if replicated:
        made.job("100-0", "pve02")
    else:
        made.vm(100, "pve01", "scsi0: local-zfs:vm-100-disk-0,size=4G\n", status="running")
    made["pve01"].vms[100] = "running"
    conf = made.conf(100)
    disk = {"scsi0": conf.options["scsi0"]}
    for at, name in enumerate(("one", "two", "three")):
        conf.snapshots[name] = disk | {"snaptime": str(int(NOW) - 3000 + 1000 * at)}
        made.pools.snapshot("vm-100-disk-0", name, 3000 - 1000 * at, "pve01")
    conf.options["parent"] = "three"
    made.write(100, conf)
    if foreign:
        made.pools.snapshot("vm-100-disk-0", foreign, 10, "pve01")
    if ha:
        made.add("vm:100", "pve01", exists=False)
    return made


def back(name: str = "three", **options: Any) -> RollbackGuest:
    return RollbackGuest("100", name, int(NOW), **options)


def planned(process: Process, procedure: RollbackGuest, *accepts: Accept) -> planning.Planned:
    return planning.plan(procedure, process.site().observe(procedure.reads), accepts)
