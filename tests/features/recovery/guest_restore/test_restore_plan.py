"""What guest.restore plans, and the bad inputs that it refuses before any change."""

from __future__ import annotations

import json
from collections.abc import Callable
from typing import Any

import pytest

from pvefleet.core.errors import Refused
from pvefleet.core.findings import guest_restore
from pvefleet.core.findings.catalogue import kinds_in
from pvefleet.core.formatting import utc_time
from pvefleet.core.typed_time import parse_time
from pvefleet.engine.acceptance import Accept
from pvefleet.engine.codec import decode, encode
from pvefleet.features.recovery.guest_restore.native import native_commands
from pvefleet.features.recovery.guest_restore.options import Start
from pvefleet.features.recovery.guest_restore.procedure import RestoreGuests
from tests.support.drain_stage import make_empty_world
from tests.support.fixes import fix_problem
from tests.support.in_memory.node import NOW
from tests.support.in_memory.state.backups import HOUR, vm_config
from tests.support.in_memory.world import World
from tests.support.outcomes import advice_lines
from tests.support.restore_plans import GIB, commands, free_space, held_by_node_restore, plan, rows
from tests.support.restore_stage import KEY, damaged_world, make_restore


def unreadable(world: World) -> None:
    world.archives[world.backup(101, age=60)] = None


def other_guest(world: World) -> None:
    world.vm(101, "pve02", vm_config(101, "smbios1: uuid=1111\n"))
    world.backup(101, "name: vm101\n" + vm_config(101, "smbios1: uuid=2222\n"), age=60)


def deleted_with_foreign_backup(world: World) -> None:
    del world.shared.confs["pve02", "qemu", 101], world["pve02"].vms[101]
    world.backup(101, "name: foreign\n" + vm_config(101), age=60)


def thin_storage_in_use(world: World) -> None:
    free_space(world, 2 * GIB)
    world.vm(110, "pve02", "scsi0: local-lvm:vm-110-disk-0,size=4G\n", status="running")


def held_with_disks(world: World) -> None:
    world.pools.volume("pve02", "vm-101-disk-0")
    held_by_node_restore(world, 101)


def unlisted_storage(world: World) -> None:
    world["pve01"].overrides["restore-points"] = (0, "storage usb dir 0\nerror not mounted\n", "")


def unreachable_member(world: World) -> None:
    world.kill("pve03")
    world["pve03"].corosync = "running"


def enforced_range(world: World) -> None:
    for node in world.nodes.values():
        node.overrides["vmid-rules"] = (0, "next-id: enforce=1,lower=200\n", "")


def replica_of_other_tool(world: World, snapshot: str = "rep_default_2026-11-21_03:15:01") -> None:
    del world.shared.confs["pve02", "qemu", 101], world["pve02"].vms[101]
    world.pools.snapshot("vm-101-disk-0", snapshot, 60, "pve02")


BAD_INPUTS: dict[str, tuple[str, Callable[[World], object], dict[str, Any]]] = {
    "running": ("GRS-E-0001", lambda world: world["pve02"].vms.update({101: "running"}), {}),
    "running elsewhere": ("GRS-E-0001", lambda world: world["pve03"].vms.update({101: "running"}), {}),
    "task": ("GRS-E-0001", lambda world: world.task("pve02", "qmstart", 101), {}),
    "node not confirmed down": ("GRS-E-0001", lambda world: world.kill("pve02"), {"down": False}),
    "no backup": ("GRS-E-0002", lambda world: world.listings.clear(), {}),
    "too early": ("GRS-E-0002", lambda world: None, {"before": int(NOW) - HOUR}),
    "unknown archive": ("GRS-E-0002", lambda world: None, {"archive": "nas:backup/typo"}),
    "unreadable": ("GRS-E-0003", unreadable, {}),
    "failed verification": ("GRS-E-0003", lambda w: w.backup(101, age=60, verification={"state": "failed"}), {}),
    "missing key": ("GRS-E-0004", lambda world: world.backup(101, age=60, encrypted="ab:cd"), {}),
    "VMID of a guest": ("GRS-E-0005", lambda world: None, {"as_id": 100}),
    "VMID of a volume": ("GRS-E-0005", lambda world: world.pools.volume("pve03", "vm-900-disk-0"), {"as_id": 900}),
    "VMID of a resource": ("GRS-E-0005", lambda world: world.add("vm:900", "pve01", exists=False), {"as_id": 900}),
    "VMID out of range": ("GRS-E-0022", enforced_range, {}),
    "replica of pve-zsync": ("GRS-E-0023", replica_of_other_tool, {"to": "pve02"}),
    "replica of syncoid": (
        "GRS-E-0023",
        lambda world: replica_of_other_tool(world, "syncoid_dr_2026-11-21:03:15:01-GMT00:00"),
        {"to": "pve02"},
    ),
    "foreign storage": ("GRS-E-0006", lambda w: w.backup(101, "scsi0: tank:vm-101-disk-0,size=1G\n", age=60), {}),
    "content type": ("GRS-E-0006", lambda world: None, {"storage": "local"}),
    "archive on another node": ("GRS-E-0006", lambda world: world.backup(101, age=60, node="pve01"), {"to": "pve02"}),
    "other guest": ("GRS-W-0010", other_guest, {}),
    "other type": ("GRS-W-0010", lambda w: w.backup(101, "rootfs: local-zfs:subvol-101-disk-0,size=1G\n", age=60), {}),
    "full storage": ("GRS-W-0011", lambda world: free_space(world, 3 * GIB), {}),
    "thin storage in use": ("GRS-W-0015", thin_storage_in_use, {"storage": "local-lvm", "to": "pve02"}),
    "copy of another guest": ("GRS-W-0010", other_guest, {"as_id": 900}),
    "deleted, and another cluster": ("GRS-W-0010", deleted_with_foreign_backup, {}),
    "held with disks": ("GRS-W-0017", held_with_disks, {"held": True}),
    "unlisted storage": ("GRS-W-0012", unlisted_storage, {}),
    "unreachable member": ("GRS-W-0013", unreachable_member, {}),
}


@pytest.mark.parametrize("case", BAD_INPUTS)
def test_guest_restore_refuses_each_bad_input_with_one_finding(case: str) -> None:
    code, spoil, options = BAD_INPUTS[case]
    world = damaged_world()
    spoil(world)

    report = plan(world, "101", **options).report

    assert report.refusals
    assert [finding.code for finding in report.findings if "-I-" not in finding.code] == [code]
    assert {fix_problem(finding) for finding in report.findings} == {""}


def test_every_blocking_restore_finding_is_covered_by_a_bad_input_case() -> None:
    blocking = {kind for kind in kinds_in(guest_restore) if "-E-" in kind or kind.acceptable}

    assert {code for code, _, _ in BAD_INPUTS.values()} == blocking


@pytest.mark.parametrize("case", ["other guest", "full storage"])
def test_guest_restore_is_allowed_once_a_mismatched_backup_or_a_full_storage_is_accepted(case: str) -> None:
    code, spoil, _ = BAD_INPUTS[case]
    world = damaged_world()
    spoil(world)

    planned = plan(world, "101", Accept(code, "101", "checked"))

    assert (planned.report.refusals, list(rows(planned))) == ((), [101])


def test_guest_restore_accepts_a_guest_whose_disk_is_the_source_of_a_pve_zsync_job() -> None:
    world = damaged_world()
    world.pools.snapshot("vm-101-disk-0", "rep_default_2026-11-21_03:15:01", 60, "pve02")

    assert list(rows(plan(world, "101"))) == [101]


def test_guest_restore_to_a_new_vmid_does_not_rename_a_pve_zsync_replica() -> None:
    world = damaged_world()
    replica_of_other_tool(world)

    planned = plan(world, "101", as_id=900, to="pve02")

    assert (planned.report.refusals, "zfs rename" in commands(planned)) == ((), False)


def test_guest_restore_of_an_unreadable_backup_suggests_the_command_for_the_previous_backup() -> None:
    world = damaged_world()
    unreadable(world)

    command = plan(world, "101", to="pve01").report.findings[0].commands[-1]

    before = utc_time(int(NOW) - 60)
    assert command.endswith(f"guest.restore 101 --before {before} --to pve01")
    assert (
        rows(plan(world, "101", before=parse_time("--before", before, now=NOW, default_zone=None).seconds))[
            101
        ].copy_age
        == HOUR
    )


def test_archive_option_restores_an_older_backup() -> None:
    world = damaged_world()
    older = world.backup(101, age=2 * HOUR)

    assert rows(plan(world, "101", archive=older))[101].backup == older


def test_guest_restore_is_refused_without_quorum() -> None:
    world = damaged_world()
    world.kill("pve01")
    world.kill("pve03")

    with pytest.raises(Refused, match="quorate"):
        plan(world, "101")


@pytest.mark.slow
def test_guest_restore_includes_deleted_guests_only_if_selected_by_vmid_or_range() -> None:
    world = damaged_world()

    everything = plan(world, "@all")

    assert list(rows(everything)) == [100, 101]
    assert [(finding.code, fix_problem(finding)) for finding in everything.report.findings] == [("GRS-I-0020", "")]
    assert list(rows(plan(world, "@all,102"))) == list(rows(plan(world, "100-199"))) == [102, 100, 101]
    assert plan(world, "102").report.confirmation == ""
    assert everything.report.confirmation == "reset to backup"


def test_restore_with_the_held_option_has_nothing_to_do_if_no_guest_is_held() -> None:
    report = plan(damaged_world(), "@all", held=True).report

    assert (report.refusals, report.steps, report.idle) == ((), (), "no selected guest is held")


def test_restore_plan_reports_a_newer_replica_and_the_disks_that_the_backup_lacks() -> None:
    world = damaged_world()
    world.pools.snapshot("vm-100-disk-0", f"__replicate_100-0_{int(NOW) - 60}__", 60, "pve01", "pve02")
    world.pools.snapshot("vm-100-disk-1", f"__replicate_100-0_{int(NOW) - 60}__", 60, "pve01", "pve02")
    world.backup(100, "name: vm100\n" + vm_config(100, "scsi1: local-zfs:vm-100-disk-1,backup=0,size=9G\n"), age=600)

    planned = plan(world, "100")

    (finding,) = planned.report.findings
    assert (finding.message, fix_problem(finding)) == (
        "the replica of guest 100 on pve02 is 9m newer than the backup",
        "",
    )
    assert "scsi1 is not in the backup" in rows(planned)[100].why
    renamed = {(volume.node, volume.dataset[-6:]) for volume in planned.premise.guests[0].volumes}
    assert renamed == {("pve01", "disk-0"), ("pve02", "disk-0"), ("pve02", "disk-1")}


def test_restore_plan_warns_not_to_destroy_a_disk_that_was_added_after_the_backup() -> None:
    world = damaged_world()
    world.vm(101, "pve02", vm_config(101, "scsi1: local-zfs:vm-101-disk-1,size=4G\n"))
    world.pools.volume("pve02", "vm-101-disk-1")

    planned = plan(world, "101")

    assert "does not have scsi1" in rows(planned)[101].why
    warning = f"do not destroy rpool/data/old-{KEY}-vm-101-disk-1 on pve02"
    assert any(note.startswith(warning) for note in advice_lines(planned))


def test_restore_plan_warns_that_the_backup_job_of_the_guests_resource_pool_will_be_disabled() -> None:
    world = damaged_world()
    world.user_cfg = "pool:shop::101,110::\n"
    for node in world.nodes.values():
        node.overrides["backup-jobs"] = (0, "job nightly\npool shop\njob all\nall 1\n", "")

    report = plan(world, "100,101").report

    assert [(finding.code, finding.subject) for finding in report.findings] == [("GRS-W-0016", "nightly")]
    assert report.refusals == ()


def test_guest_restore_does_not_rename_a_volume_that_another_guest_uses() -> None:
    world = damaged_world()
    world.pools.volume("pve02", "vm-101-disk-1")
    world.vm(110, "pve02", "scsi0: local-zfs:vm-101-disk-1,size=4G\n", status="running")

    assert "zfs rename" not in commands(plan(world, "101"))


@pytest.mark.slow
def test_guest_restore_chooses_another_node_only_for_lack_of_space_or_memory() -> None:
    world = damaged_world()
    assert rows(plan(world, "101"))[101].target == "pve02"
    free_space(world, GIB, "pve01", "pve02")
    assert rows(plan(world, "101"))[101].target == "pve03"

    world = damaged_world()
    world["pve02"].memory = 0
    assert rows(plan(world, "101"))[101].target == "pve01"
    row = rows(plan(world, "101", to="pve02"))[101]
    assert (row.starts, "memory" in row.why) == (False, True)


def test_guest_restore_leaves_out_the_guests_that_start_last_if_the_shared_storage_is_too_small() -> None:
    world = damaged_world()
    free_space(world, 9 * GIB)

    planned = plan(world, "100-102", storage="san", parallel=1)

    assert planned.premise.blocked == ((101, "GRS-W-0011"),)
    assert [use.max_parallel for lane in planned.lanes for use in lane.uses if use.name == "storage:san"] == [1, 1]


def test_guest_restore_to_thin_storage_only_warns_if_the_backup_fits_but_the_full_disks_do_not() -> None:
    world = damaged_world()
    free_space(world, 2 * GIB)

    assert "exceed the free space" in rows(plan(world, "101", storage="local-lvm"))[101].why


def test_guest_restored_as_a_copy_gets_new_mac_addresses_and_starts_only_on_request() -> None:
    world = damaged_world()
    world["pve02"].vms[101] = "running"

    planned = plan(world, "101", as_id=900)

    assert [step.id for step in planned.report.steps] == ["restore/900"]
    assert commands(planned).endswith("900 --unique 1; qm set 900 --onboot 0")
    assert rows(plan(world, "101", as_id=900, start=Start.ALL))[900].starts


def test_container_restore_puts_each_volume_on_its_original_storage_unless_a_storage_is_given() -> None:
    world = make_empty_world()
    root, bind = "rootfs: local-zfs:subvol-200-disk-0,size=512M\n", "mp1: /srv,mp=/srv\n"
    first_archive = world.backup(200, root + bind)
    second_archive = world.backup(
        201, root + "mp0: local-lvm:vm-201-disk-0,mp=/data,backup=1,size=20G\nprotection: 1\n" + bind
    )
    layout = ("--rootfs", "local-zfs:0.5", "--mp0", "local-lvm:20,mp=/data,backup=1")
    first, second = make_restore(world, "200,201").choice.backups

    assert native_commands(first, 200, "") == (("pct", "restore", "200", first_archive, "--storage", "local-zfs"), ())
    assert native_commands(second, 201, "nas") == (("pct", "restore", "201", second_archive, "--storage", "nas"), ())
    assert native_commands(second, 201, "") == (
        ("pct", "restore", "201", second_archive, *layout, "--protection", "0"),
        ("pct", "set", "201", "--mp1", "/srv,mp=/srv", "--protection", "1"),
    )


def test_guest_restore_journal_omits_the_args_and_sshkeys_of_the_guest_configuration() -> None:
    world = make_empty_world()
    world.backup(100, vm_config(100, "args: -vnc :1,password=swordfish\nsshkeys: swordfish\n"))
    procedure = make_restore(world, "100")

    stored = json.dumps(encode(procedure))

    assert "swordfish" not in stored
    assert decode(RestoreGuests, json.loads(stored)) == procedure


def test_restore_plan_leaves_replication_disabled_if_the_replicas_zfs_pool_is_suspended() -> None:
    world = damaged_world()
    world.pools.unavailable["pve02", "rpool"] = "SUSPENDED"

    notes = rows(plan(world, "100"))[100].why

    assert "ZFS pool rpool on pve02 is SUSPENDED, and may have volumes that are newer than the backup" in notes
    assert "replication job 100-0 stays disabled" in notes


def test_restore_plan_leaves_replication_disabled_if_the_quorum_of_the_replicas_node_is_unknown() -> None:
    world = damaged_world()
    world["pve02"].overrides["quorum"] = (124, "", "")

    assert "replication job 100-0 stays disabled" in rows(plan(world, "100"))[100].why
