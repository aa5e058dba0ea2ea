"""Restores with surviving disks, dead storages, host devices and backup servers."""

from __future__ import annotations

from typing import Any

import pytest

from pvefleet.engine.acceptance import Accept
from pvefleet.features.recovery.guest_restore.options import Start
from tests.support.drain_stage import make_empty_world
from tests.support.fixes import fix_problem
from tests.support.in_memory.state.backups import BackupStorage, vm_config
from tests.support.in_memory.state.storages import ALL_STORAGES
from tests.support.in_memory.world import World
from tests.support.outcomes import advice_after_success
from tests.support.restore_plans import GIB, free_space, held_by_node_restore, plan, rows
from tests.support.restore_stage import KEY, damaged_world

TWO_DISKS = "memory: 512\nscsi0: {0}:vm-101-disk-0,size=4G\nscsi1: {0}:vm-101-disk-1,size=4G\n"


def with_vm(config: str) -> World:
    world = make_empty_world()
    world.vm(101, "pve02", config)
    world.backup(101, f"name: vm101\n{config}")
    return world


def findings(planned) -> dict[str, Any]:
    return {finding.code: finding for finding in planned.report.findings}


def advised_commands(planned) -> list[str]:
    return [step.command for step in advice_after_success(planned.procedure, planned.premise) if step.command]


@pytest.mark.parametrize("storage", ["local-lvm", "nas", "san"])
@pytest.mark.parametrize(
    ("listing", "evidence"),
    [
        ("storage {0}\nvolume {0}:vm-101-disk-0\nvolume {0}:vm-101-disk-1\n", ("exists", "exists")),
        ("storage {0}\nvolume {0}:vm-101-disk-1\n", ("is missing", "exists")),
        ("", ("could not be listed", "could not be listed")),
    ],
)
def test_guest_restore_refuses_a_held_guest_whose_disks_may_have_survived_unless_accepted(
    storage: str, listing: str, evidence: tuple
) -> None:
    world = with_vm(TWO_DISKS.format(storage))
    held_by_node_restore(world, 101)
    world["pve02"].overrides["held-volumes"] = (0, listing.format(storage), "")

    planned = plan(world, "@all", held=True)

    assert planned.report.refusals
    assert all(map(str.endswith, findings(planned)["GRS-W-0017"].evidence, evidence))
    assert not plan(world, "@all", Accept("GRS-W-0017", "101", "older"), held=True, storage="local-zfs").report.refusals


@pytest.mark.parametrize("replicate", ["", "replicate=0,"])
def test_guest_restore_warns_if_one_zfs_disk_of_a_held_guest_has_survived(replicate: str) -> None:
    world = with_vm(TWO_DISKS.format("local-zfs").replace("size", f"{replicate}size"))
    held_by_node_restore(world, 101)
    assert not plan(world, "@all", held=True).report.refusals

    world.pools.volume("pve02", "vm-101-disk-1")

    assert findings(plan(world, "@all", held=True))["GRS-W-0017"].evidence == (
        "local-zfs:vm-101-disk-0 is missing",
        "local-zfs:vm-101-disk-1 exists",
    )


def test_guest_restore_accepts_a_held_guest_whose_disks_are_all_missing() -> None:
    world = with_vm(TWO_DISKS.format("local-lvm"))
    held_by_node_restore(world, 101)
    world["pve02"].overrides["held-volumes"] = (0, "storage local-lvm\n", "")

    assert not plan(world, "@all", held=True).report.refusals


def test_guest_restore_is_blocked_by_an_unresponsive_storage_only_if_it_is_the_target() -> None:
    world = with_vm(TWO_DISKS.format("san"))
    table = "Name Type Status Total Used Available %\nsan rbd unresponsive 0 0 0 -\n"
    table += f"local-zfs zfspool active 1 0 {2**30} -\n"
    for node in world.nodes.values():
        node.overrides["room-storages"] = (0, table, "")

    assert findings(plan(world, "101"))["GRS-E-0006"].message.endswith("storage san does not respond on pve02")
    assert not plan(world, "101", storage="local-zfs").report.refusals


def with_synced_backup(config: str = vm_config(101), *, size: int = GIB, offsite: bool = True, **primary: Any) -> World:
    """Return a cluster in which VM 101 has one snapshot, which a sync job copies from ``pbs`` to ``pbs-offsite``."""
    world = World(storages=ALL_STORAGES)
    world.vm(101, "pve02", config)
    world.backup_jobs["nightly"] = "all 1;storage pbs"
    world.backup_storages = {"pbs": BackupStorage(), "pbs-offsite": BackupStorage()}
    world.backup(101, f"name: vm101\n{config}", size=size, **primary)
    if offsite:
        world.backup(101, f"name: vm101\n{config}", size=size, storage="pbs-offsite")
    return world


def volid_on(storage: str) -> str:
    return f"{storage}:backup/vm/101/2026-11-18T10:06:40Z"


def test_restore_prefers_the_backup_copy_on_the_storage_of_the_backup_job() -> None:
    row = rows(plan(with_synced_backup(), "101"))[101]

    assert (row.backup, row.why) == (volid_on("pbs"), "the backup also exists on storage pbs-offsite")


@pytest.mark.parametrize("fault", [{"verification": {"state": "failed"}}, {"encrypted": "ab:cd"}])
def test_restore_uses_the_offsite_backup_copy_if_the_primary_copy_is_unusable(fault: dict[str, Any]) -> None:
    world = with_synced_backup(**fault)

    assert rows(plan(world, "101"))[101].backup == volid_on("pbs-offsite")


def test_refusal_for_an_unreadable_backup_suggests_its_copy_on_another_storage() -> None:
    world = with_synced_backup()
    world.archives[volid_on("pbs")] = None

    finding = findings(plan(world, "101"))["GRS-E-0003"]

    assert finding.commands[-1].endswith(f"guest.restore 101 --archive {volid_on('pbs-offsite')}")


def test_advice_for_a_backup_with_another_key_never_overwrites_the_storages_key() -> None:
    world = with_synced_backup(offsite=False, encrypted="ab:cd")
    world.backup_storages["pbs"].secrets = "key ef:01"

    finding = findings(plan(world, "101"))["GRS-E-0004"]

    assert finding.fix.startswith("Do not replace /etc/pve/priv/storage/pbs.enc")
    assert [command.split()[:4] for command in finding.commands] == [["pvesm", "add", "pbs", "pbs-old"]]
    world.backup(101, storage="pbs-offsite", encrypted="ab:cd")
    world.backup_storages["pbs-offsite"].secrets = "key ab:cd"
    assert not plan(world, "101").report.refusals


def test_guest_restore_uses_a_backup_that_failed_verification_only_with_archive_and_no_verify() -> None:
    world = with_synced_backup(offsite=False, verification={"state": "failed"})

    finding = findings(plan(world, "101", verify=False))["GRS-E-0003"]

    assert finding.commands[-1].endswith(f"guest.restore 101 --archive {volid_on('pbs')} --no-verify")
    assert fix_problem(finding) == ""
    assert plan(world, "101", archive=volid_on("pbs")).report.refusals
    assert not plan(world, "101", archive=volid_on("pbs"), verify=False).report.refusals


def test_guest_restore_to_thin_storage_only_warns_if_the_pbs_snapshot_size_exceeds_the_free_space() -> None:
    world = with_synced_backup("memory: 512\nscsi0: local-lvm:vm-101-disk-0,size=2T\n", size=2048 * GIB)
    free_space(world, 1536 * GIB)

    planned = plan(world, "101")

    assert not planned.report.refusals
    assert "exceed the free space on storage local-lvm" in rows(planned)[101].why


def test_guest_restore_to_a_full_storage_with_running_guests_is_refused_after_accepting_only_low_space() -> None:
    world = damaged_world()
    free_space(world, GIB // 2)
    world.vm(110, "pve02", "scsi0: local-lvm:vm-110-disk-0,size=4G\n", status="running")

    planned = plan(world, "101", Accept("GRS-W-0011", "101", "fits"), storage="local-lvm", to="pve02")

    assert "GRS-W-0015" in findings(planned)
    assert planned.report.refusals


def test_restore_plan_keeps_a_vm_stopped_if_the_backup_lacks_a_disk_and_shows_how_to_attach_it() -> None:
    disk = "nas:101/vm-101-disk-1.raw,backup=0,size=9G"
    world = with_vm(vm_config(101, f"onboot: 1\nscsi1: {disk}\n"))

    planned = plan(world, "101")

    assert not rows(planned)[101].starts
    assert "would run without the data of scsi1" in rows(planned)[101].why
    assert advised_commands(planned)[-3:-1] == [
        f"qm set 101 --scsi1 {disk}",
        "fab guest.start 101",
    ]
    assert rows(plan(world, "101", start=Start.ALL))[101].starts


def test_restore_plan_shows_how_to_reattach_a_container_mount_point_that_is_not_in_the_backup() -> None:
    world = make_empty_world()
    config = (
        "onboot: 1\nrootfs: local-zfs:subvol-105-disk-0,size=1G\nmp0: local-zfs:subvol-105-disk-1,mp=/data,size=1G\n"
    )
    world.ct(105, "pve02", config)
    world.pools.volume("pve02", "subvol-105-disk-1")
    world.backup(105, f"hostname: ct105\n{config}")

    planned = plan(world, "105")

    assert not rows(planned)[105].starts
    assert advised_commands(planned)[-4:-2] == [
        f"zfs rename rpool/data/old-{KEY}-subvol-105-disk-1 rpool/data/subvol-105-disk-4",
        "pct set 105 --mp0 local-zfs:subvol-105-disk-4,mp=/data,size=1G",
    ]


def test_restore_plan_starts_a_container_although_its_bind_mount_is_not_in_the_backup() -> None:
    world = make_empty_world()
    world.backup(105, "onboot: 1\nrootfs: local-zfs:subvol-105-disk-0,size=1G\nmp0: /srv,mp=/srv\n")

    assert rows(plan(world, "105"))[105].starts


@pytest.mark.slow
def test_restore_plan_starts_a_vm_with_pci_passthrough_only_if_its_node_and_device_are_unchanged() -> None:
    config = vm_config(101, "hostpci0: 0000:01:00.0\nonboot: 1\n")
    world, changed, reinstalled = with_vm(config), with_vm(config), with_vm(config)
    changed.vm(101, "pve02", config.replace("01:00", "02:00"))
    held_by_node_restore(reinstalled, 101)

    assert rows(plan(world, "101"))[101].starts
    assert not rows(plan(world, "101", to="pve01"))[101].starts
    assert not rows(plan(changed, "101"))[101].starts
    assert not rows(plan(reinstalled, "101"))[101].starts


def test_guest_restore_recognizes_a_guest_whose_smbios_uuid_differs_only_in_case() -> None:
    world = with_vm(vm_config(101, "smbios1: uuid=ABCD\n"))
    world.backup(101, "name: vm101\n" + vm_config(101, "smbios1: uuid=abcd\n"), age=60)

    assert "GRS-W-0010" not in findings(plan(world, "101"))


def test_guest_restore_shows_a_second_risk_after_the_first_is_accepted_and_allows_accepting_both() -> None:
    world = with_vm(vm_config(101, "smbios1: uuid=1111\n"))
    world.backup(101, "name: vm101\n" + vm_config(101, "smbios1: uuid=2222\n"), age=60)
    world.pools.volume("pve02", "vm-101-disk-0")
    held_by_node_restore(world, 101)
    first, second = (Accept(code, "101", "checked") for code in ("GRS-W-0017", "GRS-W-0010"))

    assert "GRS-W-0010" in findings(plan(world, "101", first, held=True))
    assert not plan(world, "101", first, second, held=True).report.refusals
