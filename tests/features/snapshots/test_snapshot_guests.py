"""Tests for the note that reports the time between the snapshots of a group.

If RAM is saved, the disks are snapshotted long after the time that the configuration records.
"""

from __future__ import annotations

from pvefleet.facts.guests.replication import REPLICATION_CONFIG
from pvefleet.facts.storage.zfs import ZFS
from pvefleet.features.snapshots.snapshot_guests import time_spread_note
from tests.support.in_memory.world import make_storage_world


def spread_note(storage: str, *with_ram: int) -> str:
    cluster = make_storage_world()
    for vmid in (100, 101):
        disk = f"scsi0: {storage}:vm-{vmid}-disk-0\n"
        cluster.vm(vmid, "pve01", f"{disk}parent: live\n\n[live]\n{disk}snaptime: {1_794_999_000 + vmid}\n")
        # The disk of VM 101 was snapshotted one minute after the disk of VM 100.
        cluster.pools.snapshot(f"vm-{vmid}-disk-0", "live", 600 - 60 * (vmid - 100), "pve01")
    facts = cluster.guest_facts(ZFS, REPLICATION_CONFIG)
    return time_spread_note(facts, (100, 101), name="live", with_ram=with_ram).partition(",")[0]


def test_the_spread_of_a_group_snapshot_without_ram_comes_from_the_guest_configs() -> None:
    assert spread_note("local-zfs") == "The snapshots were taken 1 s apart"


def test_the_spread_of_a_group_snapshot_with_ram_comes_from_the_zfs_snapshot_times() -> None:
    assert spread_note("local-zfs", 100, 101) == "The snapshots were taken 60 s apart"


def test_the_spread_of_a_group_snapshot_with_ram_is_unknown_on_lvm() -> None:
    assert spread_note("local-lvm", 100, 101).startswith("The time between the snapshots is unknown")
