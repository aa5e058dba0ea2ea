"""Setup and helpers that tests/ha/test_recover.py shares with other tests."""

from __future__ import annotations

from pathlib import Path

from tests.support import ha_stage
from tests.support.ha_stage import HaCluster
from tests.support.stage import Stage

SHARED = "name: web\nmemory: 512\nscsi0: ceph:vm-100-disk-0,size=4G\n"


def given_up(folder: Path, *, status: str = "running", lock: str = "", on: str = "pve02") -> Stage:
    """HA has given up 100, which it looks for on pve02; 101 runs there as usual."""
    world = HaCluster(3)
    world.vm(100, on, SHARED + (f"lock: {lock}\n" if lock else ""), status=status)
    world.vm(101, "pve02", SHARED, status="running")
    failed = {"failed_nodes": ["pve02"]}
    world.add("vm:100", "pve02", state="error", running=False, exists=False, service=failed, failback="0")
    world.add("vm:101", "pve02")
    return ha_stage.staged(folder, world)
