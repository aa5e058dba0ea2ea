"""The comparison of the guest configurations with the volumes, backups and processes that exist."""

from __future__ import annotations

import pytest

from pvefleet.features.guests.comparison.compare import INSTANCE_READS, READS, compare_with_config
from pvefleet.features.guests.comparison.findings import data_finding, discrepancy_findings
from pvefleet.features.guests.comparison.model import Comparison, Difference
from tests.support.in_memory.node import NOW
from tests.support.in_memory.state.backups import HOUR
from tests.support.in_memory.state.replication import DAY
from tests.support.rebuilt_cluster import LVM, RebuiltWorld, disk, world_with_changed_guests

NAS, CEPH = ("nas", "nfs"), ("ceph", "rbd")


def compare(world: RebuiltWorld) -> Comparison:
    return compare_with_config(world.facts(*READS))


def blockers(world: RebuiltWorld) -> set[tuple[int, Difference, str]]:
    return {(found.vmid, found.kind, found.node) for found in compare(world).discrepancies if not found.is_leftover}


def test_comparison_finds_each_change_since_the_configuration_backup() -> None:
    assert blockers(world_with_changed_guests()) == {
        (200, Difference.ADDITIONAL_DISK, "pve01"),
        (201, Difference.ADDITIONAL_DISK, "pve01"),
        (202, Difference.ONLY_VOLUMES, "pve01"),
        (203, Difference.DISK_ON_OTHER_NODE, "pve02"),
    }


def replica(world: RebuiltWorld) -> str:
    world.replicate("vm-200-disk-0", "pve01", "pve02")
    return disk(200, "local-zfs")


def replica_of_another_tool(world: RebuiltWorld) -> str:
    world.pools.snapshot("vm-200-disk-0", "syncoid_pve01_2026", HOUR, "pve01", "pve02")
    return disk(200, "local-zfs")


def salvaged_and_set_aside(world: RebuiltWorld) -> str:
    world.pools.volume("pve02", "salvage-20261121-vm-200-disk-0", written=4096)
    world.pools.volume("pve01", "old-20261121-vm-200-disk-0", written=4096)
    return replica(world)


def unused_disk(world: RebuiltWorld) -> str:
    world.add_volumes("pve01", "vm-200-disk-0")
    return "unused0: local-lvm:vm-200-disk-0\n"


def snapshot_with_ram_and_removed_disk(world: RebuiltWorld) -> str:
    world.add_volumes("pve01", "vm-200-disk-0", "snap_vm-200-disk-0_s1", "vm-200-state-s1", "vm-200-cloudinit")
    return f"\n[s1]\n{disk(200)}snaptime: 1\n"


def template_with_a_copy_of_its_base(world: RebuiltWorld) -> str:
    for node in world.nodes:
        world.pools.volume(node, "base-200-disk-0")
    world.pools.volume("pve02", "vm-201-disk-0")
    world.vm(201, "pve02", "scsi0: local-zfs:base-200-disk-0/vm-201-disk-0\n")
    return "template: 1\nscsi0: local-zfs:base-200-disk-0\n"


def disk_of_another_guest(world: RebuiltWorld) -> str:
    world.add_volumes("pve01", "vm-999-disk-0")
    return "scsi0: local-lvm:vm-999-disk-0\n"


def device_path(world: RebuiltWorld) -> str:
    world.add_volumes("pve01", "vm-200-disk-0")
    return "scsi0: /dev/pve/vm-200-disk-0\n"


def two_storages_on_one_pool(world: RebuiltWorld) -> str:
    world.storage_cfg += "rbd: ceph-ct\n\tpool guests\n"
    for node in world.nodes:
        world.add_volumes(node, "vm-200-disk-0", "vm-200-disk-0@s1", storage=("ceph-ct", "rbd"))
        world.add_volumes(node, "vm-200-disk-0", storage=CEPH)
    return disk(200, "ceph")


def files_and_subvolumes(world: RebuiltWorld) -> str:
    world.add_volumes("pve02", "200/vm-200-disk-0.qcow2", "200/snap-s1-vm-200-disk-0.qcow2", storage=NAS)
    world.add_volumes("pve01", "200/vm-200-disk-1", "200/vm-200-disk-1@s1", storage=("tree", "btrfs"))
    return "scsi0: nas:200/vm-200-disk-0.qcow2\nscsi1: tree:200/vm-200-disk-1.raw\n"


@pytest.mark.parametrize(
    "arrange",
    [
        replica,
        replica_of_another_tool,
        salvaged_and_set_aside,
        unused_disk,
        snapshot_with_ram_and_removed_disk,
        template_with_a_copy_of_its_base,
        disk_of_another_guest,
        device_path,
        two_storages_on_one_pool,
        files_and_subvolumes,
    ],
)
def test_configuration_of_a_held_guest_explains_its_ordinary_volumes(arrange) -> None:
    world = RebuiltWorld()
    world.restore_config({200: arrange(world)})

    comparison = compare(world)

    assert (comparison.discrepancies, comparison.doubts) == ((), ())
    assert comparison.volumes


def test_volume_of_the_same_name_on_another_storage_is_not_explained() -> None:
    world = RebuiltWorld()
    world.restore_config({200: disk(200)})
    world.add_volumes("pve01", "vm-200-disk-0")
    for node in world.nodes:
        world.add_volumes(node, "vm-200-disk-0", storage=CEPH)

    assert [found.description for found in compare(world).of(200)] == ["ceph:vm-200-disk-0 is not in the configuration"]


@pytest.mark.parametrize(("written", "advice"), [(0, "mv -n"), (4096, "node.restore")])
def test_configuration_is_moved_to_a_newer_replica_only_if_its_own_disk_has_no_writes(written, advice) -> None:
    world = RebuiltWorld()
    world.restore_config({200: disk(200, "local-zfs")})
    world.replicate("vm-200-disk-0", "pve02", "pve01")
    world.pools.volume("pve01", "vm-200-disk-0", written=written)
    facts = world.facts(*READS)

    assert blockers(world) == {(200, Difference.NEWER_DISK, "pve02")}
    assert advice in data_finding(facts, compare_with_config(facts), 200).commands[0]


@pytest.mark.parametrize(
    ("age", "is_reported"),
    [(5 * HOUR, True), (4 * DAY, False), (60, False)],
    ids=["between", "destroyed before the configuration backup", "destroyed after the rebuild"],
)
def test_backup_or_replica_without_a_guest_counts_only_if_the_configuration_has_missed_it(age, is_reported) -> None:
    world = RebuiltWorld()
    world.nightly_backup(202, disk(202), age=age)
    world.pools.snapshot("vm-204-disk-0", f"__replicate_204-0_{int(NOW) - age}__", age, "pve02")

    expected = {(202, Difference.ONLY_BACKUPS, "pve01"), (204, Difference.ONLY_VOLUMES, "pve02")}
    assert blockers(world) == (expected if is_reported else set())
    assert set(compare(world).by_vmid) == {202, 204}


@pytest.mark.parametrize("origin", ["", "fingerprint\n", f"fingerprint\n1 {int(NOW) - 40 * DAY}\n"])
def test_volumes_without_a_guest_are_only_leftovers_unless_the_cluster_was_rebuilt_recently(origin: str) -> None:
    world = RebuiltWorld()
    world.set_origin(origin)
    world.vm(200, "pve01", disk(200))
    world.add_volumes("pve01", "vm-200-disk-0", "vm-200-disk-1", "vm-202-disk-0")
    world.add_volumes("pve02", "vm-200-disk-0")

    assert blockers(world) == set()
    assert len(compare(world).discrepancies) == 3


def test_rebuild_by_an_earlier_release_counts_while_its_guests_are_held() -> None:
    world = world_with_changed_guests()
    world.set_origin("fingerprint\n")

    assert {vmid for vmid, _, _ in blockers(world)} == {200, 201, 202, 203}


def test_guest_that_is_not_held_is_reported_if_its_disk_is_on_another_node_or_replication_would_delete_it() -> None:
    world = RebuiltWorld()
    world.set_origin("")
    world.vm(200, "pve01", replica(world))
    world.job("200-0", "pve02", exists=False)
    world.replicate("vm-200-disk-1", "pve01", "pve02")
    world.vm(203, "pve01", disk(203))
    world.add_volumes("pve02", "vm-203-disk-0")

    assert blockers(world) == {
        (200, Difference.ADDITIONAL_DISK, "pve01"),
        (203, Difference.DISK_ON_OTHER_NODE, "pve02"),
    }


def test_unread_sources_are_doubts_but_one_node_is_enough_to_list_a_shared_storage() -> None:
    world = RebuiltWorld(3)
    world.kill("pve03")
    world.storage_contents["pve01"] |= {NAS: None, LVM: None}
    world.storage_contents["pve02"][NAS] = ()
    world.pools.unavailable["pve02", "rpool"] = ""

    doubts = {(doubt.subject, doubt.node) for doubt in compare(world).doubts}

    assert doubts == {("pve03", "pve03"), ("local-lvm", "pve01"), ("local-zfs", "pve02")}


def test_second_instance_is_found_without_reading_any_storage() -> None:
    world = RebuiltWorld()
    world.vm(200, "pve01", disk(200), status="running")
    world["pve02"].vms[200] = "running"
    facts = world.facts(*INSTANCE_READS)

    comparison = compare_with_config(facts)

    assert [(found.kind, found.node) for found in comparison.of(200)] == [(Difference.SECOND_INSTANCE, "pve02")]
    assert list(facts.nodes_with_process[200]) == ["pve01", "pve02"]
    assert [finding.message for finding in discrepancy_findings(facts, comparison)] == [
        "guest 200 is running on pve01 and pve02 at the same time"
    ]
