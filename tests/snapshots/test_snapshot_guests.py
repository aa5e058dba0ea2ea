"""How far apart the snapshots of a group were taken: with memory, its disks follow long after the configuration."""

from __future__ import annotations

from pvefleet.facts.replication import REPLICATION_CONFIG
from pvefleet.facts.zfs import ZFS
from pvefleet.snapshots.snapshot_guests import time_spread_note
from tests.support.replication_world import ReplicationWorld


def said(storage: str, *with_ram: int) -> str:
    made = ReplicationWorld()
    for vmid in (100, 101):
        disk = f"scsi0: {storage}:vm-{vmid}-disk-0\n"
        made.vm(vmid, "pve01", f"{disk}parent: live\n\n[live]\n{disk}snaptime: {1_794_999_000 + vmid}\n")
        # The disks of 101 followed a minute after those of 100.
        made.pools.snapshot(f"vm-{vmid}-disk-0", "live", 600 - 60 * (vmid - 100), "pve01")
    facts = made.listing(ZFS, REPLICATION_CONFIG)
    return time_spread_note(facts, (100, 101), name="live", with_ram=with_ram).partition(",")[0]


def test_without_memory_the_configuration_says_it() -> None:
    assert said("local-zfs") == "The snapshots were taken 1 s apart"


def test_with_memory_the_disks_do() -> None:
    assert said("local-zfs", 100, 101) == "The snapshots were taken 60 s apart"


def test_where_the_storage_does_not_tell_nobody_knows() -> None:
    assert said("local-lvm", 100, 101).startswith("The time between the snapshots is unknown")
