"""Tests for replication coverage: excluded and non-replicable volumes, guests without a job, and HA placement."""

from __future__ import annotations

import pytest

from parsers import guest_conf, storage_cfg
from pvefleet.facts.guests.replication import REPLICATION
from pvefleet.facts.pve.ha import HA
from pvefleet.facts.section import Section
from pvefleet.features.replication.status import replication_report
from pvefleet.features.status.check import check_report, checked_sections
from pvefleet.model.replicas.volumes import replicated_volumes
from tests.support.in_memory.state.storages import ALL_STORAGES
from tests.support.in_memory.world import World, make_storage_world

STORAGE = {storage.id: storage for storage in storage_cfg.read(ALL_STORAGES)}


def codes(world: World, *sections: Section) -> list[tuple[str, str]]:
    return [(finding.code, finding.subject) for finding in replication_report(world.replication(*sections)).findings]


@pytest.mark.parametrize(
    ("line", "found"),
    [
        ("scsi0: local-zfs:vm-100-disk-0,size=4G", (True, False)),
        ("efidisk0: local-zfs:vm-100-disk-1,efitype=4m,size=1M", (True, False)),
        ("tpmstate0: local-zfs:vm-100-disk-2,size=4M", (True, False)),
        ("unused0: local-zfs:vm-100-disk-3", (True, False)),
        ("scsi1: local-zfs:base-9-disk-0/vm-100-disk-4,replicate=0,size=4G", (True, True)),
        ("virtio3: file=local-lvm:vm-100-disk-0,size=4G", (False, False)),
        ("scsi2: local-lvm:vm-100-disk-0,replicate=no", (False, True)),
        ("sata0: /dev/disk/by-id/ata-x", (False, False)),
        ("rootfs: local-zfs:subvol-100-disk-0,size=8G", (True, False)),
        ("mp0: volume=local-zfs:subvol-100-disk-1,mp=/srv,backup=1", (True, False)),
        ("mp1: /mnt/bind,mp=/srv", (False, False)),
        ("mp2: /mnt/bind,mp=/srv,replicate=0", (False, True)),
        ("mp3: /mnt/bind,mp=/srv,shared=1", (False, False)),
        ("ide2: local:iso/debian.iso,media=cdrom", None),
        ("ide2: none,media=cdrom", None),
        ("ide0: local-zfs:vm-100-cloudinit", None),
        ("scsi4: nas:100/vm-100-disk-0.qcow2,size=4G", None),
        ("scsi5: unheard-of:vm-100-disk-0", (False, False)),
        ("scsi6: local-lvm:vm-999-disk-0", None),
        ("vmstate: local-zfs:vm-100-state-suspend-2026-12-01", (True, False)),
        ("net0: virtio=AA:BB,bridge=vmbr0", None),
        ("scsihw: virtio-scsi-single", None),
    ],
)
def test_replicated_volumes_classifies_config_lines_as_replicable_excluded_or_ignored(
    line: str, found: tuple[bool, bool] | None
) -> None:
    volumes = replicated_volumes(100, guest_conf.read(line + "\n"), STORAGE)

    assert [(volume.replicable, volume.excluded) for volume in volumes] == ([found] if found else [])


def test_replicated_volumes_includes_the_vmstate_volume_of_a_snapshot() -> None:
    conf = guest_conf.read("name: x\n\n[before]\nvmstate: local-lvm:vm-100-state-before\nsnaptime: 1\n")

    assert [(volume.key, volume.replicable) for volume in replicated_volumes(100, conf, STORAGE)] == [
        ("vmstate of before", False)
    ]


def test_replicated_volumes_includes_disks_of_snapshots_and_pending_vm_changes() -> None:
    conf = guest_conf.read(
        "scsi0: local-zfs:vm-100-disk-0\n\n[PENDING]\nscsi2: local-zfs:vm-100-disk-2\n\n"
        "[before]\nscsi0: local-zfs:vm-100-disk-0\nscsi1: local-zfs:vm-100-disk-1\nsnaptime: 1\n"
    )

    found = {volume.key: volume.name for volume in replicated_volumes(100, conf, STORAGE)}

    assert found == {
        "scsi0": "local-zfs:vm-100-disk-0",
        "scsi2 of the pending changes": "local-zfs:vm-100-disk-2",
        "scsi1 of before": "local-zfs:vm-100-disk-1",
    }


def test_replicated_volumes_ignores_the_pending_mount_points_of_a_container() -> None:
    conf = guest_conf.read("rootfs: local-zfs:subvol-100-disk-0\n\n[pve:pending]\nmp0: local-lvm:vm-100-disk-1,mp=/a\n")

    assert [volume.key for volume in replicated_volumes(100, conf, STORAGE)] == ["rootfs"]


@pytest.mark.parametrize(
    ("now", "then", "found"),
    [
        ("scsi0: local-zfs:vm-100-disk-0\n", "scsi1: local-lvm:vm-100-disk-0\n", ["REP-E-0024"]),
        ("scsi0: local-zfs:vm-100-disk-0\n", "scsi1: local-lvm:vm-100-disk-0,replicate=0\n", []),
        ("scsi0: local-zfs:vm-100-disk-0,replicate=0\n", "scsi0: local-zfs:vm-100-disk-0\n", []),
        (
            "scsi0: local-zfs:vm-100-disk-0,replicate=0\n",
            "scsi0: local-zfs:vm-100-disk-0,replicate=0\n",
            ["REP-W-0018"],
        ),
        ("scsi0: local-zfs:vm-100-disk-0\nscsi1: old-nas:vm-100-disk-0\n", "", ["REP-E-0024"]),
    ],
)
def test_replication_coverage_considers_the_current_config_and_all_snapshot_sections(
    now: str, then: str, found: list[str]
) -> None:
    world = make_storage_world(3)
    world.vm(100, "pve01", f"{now}parent: before\n\n[before]\n{then}snaptime: 1795232569\n")
    world.job("100-0", "pve02")

    assert [code for code, _ in codes(world)] == found


def test_a_non_replicable_volume_of_a_replicated_guest_is_an_error() -> None:
    world = make_storage_world(3)
    world.vm(100, "pve01", "scsi0: local-zfs:vm-100-disk-0\nscsi1: local-lvm:vm-100-disk-0\n")
    world.job("100-0", "pve02")

    report = replication_report(world.replication())

    assert [(finding.code, finding.subject, finding.evidence) for finding in report.findings] == [
        ("REP-E-0024", "100", ("scsi1: local-lvm:vm-100-disk-0",))
    ]


def test_replication_status_warns_about_a_volume_excluded_from_replication() -> None:
    world = make_storage_world(3)
    world.vm(100, "pve01", "scsi0: local-zfs:vm-100-disk-0\nscsi1: local-zfs:vm-100-disk-1,replicate=0\n")
    world.job("100-0", "pve02")

    assert codes(world) == [("REP-W-0018", "100")]


def test_replicable_guests_without_a_job_share_one_info_finding() -> None:
    world = make_storage_world(3)
    world.job("100-0", "pve02")
    world.vm(101, "pve02", "scsi0: local-zfs:vm-101-disk-0\n", name="db")
    world.ct(102, "pve03", "rootfs: local-zfs:subvol-102-disk-0\n")
    world.vm(103, "pve01", "scsi0: nas:103/vm-103-disk-0.qcow2\n")
    world.vm(104, "pve01", "scsi0: local-zfs:base-104-disk-0\ntemplate: 1\n")

    report = replication_report(world.replication())

    assert [(finding.code, finding.evidence) for finding in report.findings] == [
        ("REP-I-0019", ("101 db on pve02", "102 ct102 on pve03"))
    ]


def test_guests_without_a_job_are_not_reported_if_the_cluster_has_no_replication_jobs() -> None:
    world = make_storage_world(3)
    world.vm(101, "pve02", "scsi0: local-zfs:vm-101-disk-0\n")

    assert codes(world) == []


def test_replication_coverage_is_not_checked_without_the_guest_configs() -> None:
    world = make_storage_world(3)
    world.vm(100, "pve01", "scsi0: local-lvm:vm-100-disk-0\n")
    world.job("100-0", "pve02")

    assert replication_report(world.facts(REPLICATION)).findings == ()


def ha_world() -> World:
    world = make_storage_world(3)
    world.job("100-0", "pve02")
    world.add("vm:100", "pve01")
    return world


def test_replication_status_warns_that_ha_without_a_rule_may_pick_a_node_without_a_replica() -> None:
    world = ha_world()

    report = replication_report(world.replication(HA))

    assert [(finding.code, finding.subject) for finding in report.findings] == [("REP-W-0020", "vm:100")]
    assert report.findings[0].message == "HA may move vm:100 to a node that has no replica of its disks: pve03"


def test_a_strict_ha_rule_for_source_and_target_prevents_the_missing_replica_warning() -> None:
    world = ha_world()
    world.node_affinity("near", "vm:100", "pve01,pve02", strict=True)

    assert codes(world, HA) == []


@pytest.mark.parametrize(
    ("nodes", "found"), [("pve03", []), ("pve02", [("REP-W-0020", "vm:100")]), ("pve02,pve03", [])]
)
def test_a_strict_negative_ha_rule_must_exclude_every_node_without_a_replica(
    nodes: str, found: list[tuple[str, str]]
) -> None:
    world = ha_world()
    world.node_affinity("away", "vm:100", nodes, strict=True, more="\taffinity negative\n")

    assert codes(world, HA) == found


def test_the_ha_replica_check_honours_a_strict_rule_inherited_through_positive_affinity() -> None:
    world = ha_world()
    world.add("vm:101", "pve01")
    world.node_affinity("near", "vm:101", "pve01,pve02", strict=True)
    world.resource_affinity("together", "positive", "vm:100,vm:101")

    assert codes(world, HA) == []


def test_a_non_strict_ha_rule_does_not_prevent_the_missing_replica_warning() -> None:
    world = ha_world()
    world.node_affinity("near", "vm:100", "pve01,pve02")

    assert codes(world, HA) == [("REP-W-0020", "vm:100")]


def test_replication_status_warns_if_a_strict_ha_rule_allows_a_node_without_a_replica() -> None:
    world = ha_world()
    world.node_affinity("wrong", "vm:100", "pve01,pve03", strict=True)

    assert codes(world, HA) == [("REP-W-0020", "vm:100")]


def test_an_ha_guest_with_replicas_on_all_nodes_needs_no_affinity_rule() -> None:
    world = ha_world()
    world.job("100-1", "pve03")

    assert codes(world, HA) == []


def test_the_ha_replica_check_skips_an_ha_guest_without_a_replication_job() -> None:
    world = make_storage_world(3)
    world.vm(100, "pve01", "scsi0: nas:100/vm-100-disk-0.qcow2\n")
    world.add("vm:100", "pve01")
    world.job("101-0", "pve02")

    assert codes(world, HA) == []


def test_the_ha_replica_check_honours_restricted_ha_groups_on_pve_8() -> None:
    world = ha_world()
    for node in world.nodes.values():
        node.version = "8.4.1"
    world.ha.resources = "vm: 100\n\tgroup near\n\tstate started\n\n"
    world.group("near", "pve01,pve02", more="\trestricted 1\n")
    assert codes(world, HA) == []

    world.ha.groups = None
    world.group("near", "pve01,pve02")
    assert codes(world, HA) == [("REP-W-0020", "vm:100")]


def test_fix_that_moves_a_container_volume_to_zfs_begins_with_the_shutdown() -> None:
    world = make_storage_world()
    world.job("300-0", "pve02")
    world.shared.confs.pop(("pve01", "qemu", 300), None)
    world.ct(300, "pve01", "rootfs: local-lvm:vm-300-disk-0,size=4G\n", status="running")

    findings = check_report(world.facts(*checked_sections())).findings

    assert [finding.commands for finding in findings if finding.code == "REP-E-0024"] == [
        ("fab guest.shutdown 300", "pct move-volume 300 rootfs local-zfs --delete 1")
    ]
