"""Tests for snapshot.orphans, which finds snapshots that exist only on a disk or only in a configuration."""

from __future__ import annotations

from typing import Any

import pytest

from pvefleet.core.errors import ExitCode
from pvefleet.facts.guests.replication import REPLICATION
from pvefleet.facts.storage.volumes import VOLUMES
from pvefleet.facts.storage.zfs import SNAPSHOT_SIZES, ZFS
from pvefleet.features.guests.selector import parse
from pvefleet.features.snapshots.orphan_proof import UNKNOWN_OWNER
from pvefleet.features.snapshots.orphans import find_orphans
from pvefleet.features.snapshots.report import OrphansReport
from tests.support.in_memory.world import World, make_storage_world

DISK = "rpool/data/vm-100-disk-0"


def world() -> World:
    """Return a cluster with a replicated VM on pve01 whose only snapshot exists on its disk and on the replica."""
    cluster = make_storage_world()
    cluster.job("100-0", "pve02")
    place = ("pve01", "qemu", 100)
    cluster.shared.confs[place] += "parent: one\n\n[one]\nscsi0: local-zfs:vm-100-disk-0\nsnaptime: 1000\n"
    for name in ("one", "__replicate_100-0_1794999700__"):
        cluster.pools.snapshot("vm-100-disk-0", name, 300, "pve01", "pve02")
    return cluster


def orphans_report(cluster: World, selector: str = "@all") -> OrphansReport:
    sections = (REPLICATION, ZFS, SNAPSHOT_SIZES, VOLUMES)
    return find_orphans(cluster.guest_facts(*sections), parse(selector))


def rows(report: OrphansReport) -> list[tuple[str, str, str]]:
    return [(orphan.kind, orphan.node, f"{orphan.dataset}@{orphan.snapshot}") for orphan in report.orphans]


def test_no_orphans_are_reported_if_configs_and_disks_agree() -> None:
    report = orphans_report(world())

    assert (report.orphans, report.exit_code, report.nodes_read) == ((), ExitCode.OK, 3)


def test_disk_snapshots_without_a_config_entry_job_or_guest_are_orphans() -> None:
    cluster = world()
    cluster.pools.snapshot("vm-100-disk-0", "left-behind", 7, "pve01")
    cluster.pools.snapshot("vm-100-disk-0", "__replicate_100-7_1794990000__", 9, "pve01")
    cluster.pools.snapshot("vm-555-disk-0", "old", 11, "pve03")

    report = orphans_report(cluster)

    assert rows(report) == [
        ("no-job", "pve01", f"{DISK}@__replicate_100-7_1794990000__"),
        ("no-entry", "pve01", f"{DISK}@left-behind"),
        ("no-guest", "pve03", "rpool/data/vm-555-disk-0@old"),
    ]
    assert [orphan.bytes for orphan in report.orphans] == [9 << 20, 7 << 20, 11 << 20]
    assert [orphan.command for orphan in report.orphans] == [
        f"zfs destroy {DISK}@__replicate_100-7_1794990000__",
        "",
        "",
    ]
    assert report.exit_code is ExitCode.WARNING
    assert len(orphans_report(cluster, "100").orphans) == 2


def test_a_configured_snapshot_that_is_missing_on_disk_is_an_orphan() -> None:
    cluster = world()
    cluster.pools.volume("pve01", "vm-100-disk-0").snapshots.pop(0)

    (orphan,) = orphans_report(cluster).orphans

    assert (orphan.kind, orphan.bytes, orphan.command) == ("no-disk", None, "qm delsnapshot 100 one --force 1")


def test_ram_state_volumes_that_no_config_references_are_orphans() -> None:
    cluster = world()
    place = ("pve01", "qemu", 100)
    cluster.shared.confs[place] += "vmstate: local-zfs:vm-100-state-one\n"
    cluster.vm(300, "pve02", "scsi0: local-lvm:vm-300-disk-0\nvmstate: local-lvm:vm-300-state-suspend-2026-11-20\n")
    for name in ("vm-100-state-one", "vm-100-state-two_b", "vm-555-state-old"):
        cluster.pools.volume("pve01", name)
    files = ("vm-300-disk-0", "vm-300-state-suspend-2026-11-20", "vm-300-state-lost")
    cluster.storage_contents["pve02"] = {("local-lvm", "lvmthin"): files}

    assert [(orphan.kind, orphan.dataset, orphan.command) for orphan in orphans_report(cluster).orphans] == [
        ("no-entry", "rpool/data/vm-100-state-two_b", "zfs destroy rpool/data/vm-100-state-two_b"),
        ("no-entry", "local-lvm:vm-300-state-lost", "pvesm free local-lvm:vm-300-state-lost"),
        ("no-guest", "rpool/data/vm-555-state-old", "zfs destroy rpool/data/vm-555-state-old"),
    ]
    for node in cluster.nodes.values():
        node.overrides["replication-storages"] = (124, "", "")
    assert not [orphan for orphan in orphans_report(cluster).orphans if orphan.dataset.startswith("rpool/data/vm-")]


def test_snapshot_orphans_exits_with_no_node_read_if_no_storage_is_readable() -> None:
    cluster = world()
    cluster.pools.without.update(cluster.nodes)
    for node in cluster.nodes.values():
        node.overrides["volumes"] = (124, "", "")

    report = orphans_report(cluster)

    assert (report.orphans, report.exit_code, report.nodes_read) == ((), ExitCode.NO_NODE_READ, 0)


STORAGE_FORMATS = (
    # Each row holds the storage, its type, the disk's volume name, a snapshot's name and the removal command.
    ("local-lvm", "lvmthin", "vm-{}-disk-0", "snap_vm-{}-disk-0_{}", "lvremove pve/snap_vm-{}-disk-0_{}"),
    ("ceph", "rbd", "vm-{}-disk-0", "vm-{}-disk-0@{}", "rbd -p guests snap rm vm-{}-disk-0@{}"),
    (
        "files",
        "dir",
        "{0}/vm-{0}-disk-0.qcow2",
        "{0}/vm-{0}-disk-0.qcow2:{1}",
        "qemu-img snapshot -d {1} /srv/images/{0}/vm-{0}-disk-0.qcow2",
    ),
    (
        "tree",
        "btrfs",
        "{0}/vm-{0}-disk-0",
        "{0}/vm-{0}-disk-0@{1}",
        "btrfs subvolume delete /tree/images/{0}/vm-{0}-disk-0@{1}",
    ),
    # Newer volumes in a volume chain depend on the older ones, so there is no removal command.
    ("chain", "nfs", "{0}/vm-{0}-disk-0.qcow2", "{0}/snap-{1}-vm-{0}-disk-0.qcow2", ""),
    ("san", "lvm", "vm-{}-disk-0.qcow2", "snap_vm-{}-disk-0_{}.qcow2", ""),
)


@pytest.mark.parametrize(
    ("storage", "kind", "disk", "snapshot", "removal"), STORAGE_FORMATS, ids=[row[0] for row in STORAGE_FORMATS]
)
def test_orphan_snapshots_are_found_on_lvm_rbd_btrfs_and_qcow2_storages(
    storage: str, kind: str, disk: str, snapshot: str, removal: str
) -> None:
    cluster = make_storage_world()
    volume = f"scsi0: {storage}:{disk.format(300)}\n"
    cluster.vm(
        300, "pve01", f"{volume}parent: kept_1\n\n[kept_1]\n{volume}snaptime: 1\n\n[torn]\n{volume}snaptime: 2\n"
    )
    volumes = [
        disk.format(300),
        snapshot.format(300, "kept_1"),
        snapshot.format(300, "vzdump"),
        snapshot.format(9, "old"),
    ]
    cluster.storage_contents["pve01"] = {(storage, kind): tuple(volumes)}

    report = orphans_report(cluster)

    no_guest, no_disk, no_entry = report.orphans
    assert (no_guest.kind, no_guest.vmid, no_guest.snapshot) == ("no-guest", 9, "old")
    assert (no_entry.kind, no_entry.dataset, no_entry.snapshot) == ("no-entry", f"{storage}:vm-300-disk-0", "vzdump")
    assert no_entry.command == removal.format(300, "vzdump")
    assert (no_disk.kind, no_disk.dataset, no_disk.snapshot) == ("no-disk", f"{storage}:vm-300-disk-0", "torn")
    assert no_disk.command == ("qm delsnapshot 300 torn --force 1" if removal else "")
    assert report.exit_code is ExitCode.WARNING


FOREIGN_NAMES = (
    *("nightly_20270101_030000_000", "2027-01-01-030000", "autodaily270101030000", "before-upgrade", "vzdump-old"),
    *("auto-20270101-030000", "__replicate_by_hand__", "zfs-snap_daily-2027-01-01-0300"),
)


@pytest.mark.parametrize("name", FOREIGN_NAMES)
@pytest.mark.parametrize("vmid", [100, 555], ids=["guest", "no guest"])
def test_a_zfs_snapshot_of_an_unknown_owner_gets_no_removal_command(name: str, vmid: int) -> None:
    cluster = world()
    cluster.pools.snapshot(f"vm-{vmid}-disk-0", name, 7, "pve01")

    (orphan,) = orphans_report(cluster).orphans

    assert (orphan.snapshot, orphan.command) == (name, "")
    assert orphan.inspection.startswith("zfs list ")


@pytest.mark.parametrize("name", FOREIGN_NAMES)
@pytest.mark.parametrize("row", STORAGE_FORMATS[:4], ids=lambda row: row[1])
def test_a_snapshot_of_an_unknown_owner_gets_no_removal_command_on_other_storages(
    row: tuple[str, ...], name: str
) -> None:
    storage, kind, disk, snapshot, _ = row
    cluster = make_storage_world()
    cluster.vm(300, "pve01", f"scsi0: {storage}:{disk.format(300)}\n")
    cluster.storage_contents["pve01"] = {(storage, kind): (disk.format(300), snapshot.format(300, name))}

    (orphan,) = orphans_report(cluster).orphans

    assert (orphan.snapshot, orphan.command, orphan.doubt) == (name, "", UNKNOWN_OWNER)


def test_a_generated_name_proves_a_leftover_only_if_the_guest_has_that_series() -> None:
    cluster = world()
    kept = "auto-daily-20261120-030000"
    cluster.shared.confs["pve01", "qemu", 100] += f"\n[{kept}]\nscsi0: local-zfs:vm-100-disk-0\nsnaptime: 2000\n"
    for name in (kept, "auto-daily-20261119-030000", "auto-weekly-20261115-030000"):
        cluster.pools.snapshot("vm-100-disk-0", name, 7, "pve01")

    commands = [orphan.command for orphan in orphans_report(cluster).orphans]

    assert commands == [f"zfs destroy {DISK}@auto-daily-20261119-030000", ""]


@pytest.mark.parametrize("volume", ["vm-100-disk-7", "vm-555-disk-0", "vm-100-state-old"])
def test_nothing_is_removed_from_an_unused_volume_that_has_a_snapshot_of_an_unknown_owner(volume: str) -> None:
    cluster = world()
    cluster.pools.snapshot(volume, "vzdump", 9, "pve01")
    assert any(orphan.command for orphan in orphans_report(cluster).orphans)

    cluster.pools.snapshot(volume, "2027-01-01-030000", 7, "pve01")

    assert {orphan.command for orphan in orphans_report(cluster).orphans} == {""}


def test_nothing_is_removed_from_a_dataset_outside_the_storages() -> None:
    cluster = make_storage_world()
    cluster.pools.snapshot("vm-555-disk-0", "vzdump", 9, "pve01")
    cluster.pools.volume("pve01", "vm-555-state-old")
    assert all(orphan.command for orphan in orphans_report(cluster).orphans)

    cluster.override("replication-storages", (0, "dir: local\n\tpath /var/lib/vz\n", ""))

    assert [orphan.command for orphan in orphans_report(cluster).orphans] == ["", ""]


def test_a_ram_volume_with_a_snapshot_is_not_freed() -> None:
    cluster = make_storage_world()
    cluster.vm(300, "pve01", "scsi0: ceph:vm-300-disk-0\n")
    names = ("vm-300-disk-0", "vm-300-state-old", "vm-300-state-old@offsite")
    cluster.storage_contents["pve01"] = {("ceph", "rbd"): names}

    assert [orphan.command for orphan in orphans_report(cluster).orphans] == ["", ""]


def test_an_orphan_snapshot_on_shared_storage_is_reported_only_once() -> None:
    cluster = make_storage_world()
    for node in cluster.nodes:
        cluster.storage_contents[node] = {("nas", "nfs"): ("9/vm-9-disk-0.qcow2:old",)}
    assert [(orphan.node, orphan.snapshot) for orphan in orphans_report(cluster).orphans] == [("pve01", "old")]


@pytest.mark.parametrize(
    "holdings", [{("nas", "nfs"): None}, {}], ids=["storage does not respond", "storage not queried"]
)
def test_snapshot_orphans_warns_if_a_selected_guests_storage_could_not_be_read(holdings: Any) -> None:
    cluster = world()
    cluster.vm(300, "pve02", "scsi0: nas:300/vm-300-disk-0.qcow2\n")
    cluster.storage_contents["pve02"] = holdings

    report = orphans_report(cluster, "300")

    assert [(finding.code, finding.subject, finding.message) for finding in report.findings] == [
        ("SNP-W-0006", "nas", "the snapshots on storage nas could not be read on pve02")
    ]
    assert (report.orphans, report.exit_code) == ((), ExitCode.WARNING)
    # An unread storage that only unselected guests use is not reported.
    assert orphans_report(cluster, "100").exit_code is ExitCode.OK


@pytest.mark.parametrize("status", [0, 1], ids=["omitted", "failed"])
@pytest.mark.parametrize(("node", "selector"), [("pve01", "100"), ("pve03", "@all")])
def test_snapshot_orphans_reports_an_unlisted_zfs_pool_as_unread(node: str, selector: str, status: int) -> None:
    cluster = world()
    cluster[node].overrides |= dict.fromkeys(("zfs-datasets", "zfs-snapshots"), (status, "", ""))

    report = orphans_report(cluster, selector)

    assert ("SNP-W-0006", "local-zfs") in [(finding.code, finding.subject) for finding in report.findings]
    assert (report.orphans, report.exit_code) == ((), ExitCode.WARNING)


def test_snapshot_orphans_reports_a_directory_that_lacks_the_guests_disk_as_unread() -> None:
    cluster = make_storage_world()
    cluster.vm(300, "pve02", "scsi0: files:300/vm-300-disk-0.qcow2\n")
    cluster.storage_contents["pve02"] = {("files", "dir"): ()}

    assert [(finding.code, finding.subject) for finding in orphans_report(cluster).findings] == [
        ("SNP-W-0006", "files")
    ]


def test_replication_snapshots_are_kept_if_an_unlisted_pool_may_have_another_disk() -> None:
    cluster = make_storage_world()
    for age in (600, 300):
        cluster.pools.snapshot("vm-555-disk-0", f"__replicate_555-0_{1795000000 - age}__", age, "pve03")
    assert [bool(orphan.command) for orphan in orphans_report(cluster).orphans] == [True, False]

    for node in cluster.nodes.values():
        node.overrides["replication-storages"] = (
            0,
            "zfspool: one\n\tpool rpool/data\n\nzfspool: two\n\tpool tank\n",
            "",
        )

    assert [orphan.command for orphan in orphans_report(cluster).orphans] == ["", ""]


@pytest.mark.parametrize("name", ["vzdump", "__migration__"])
def test_a_temporary_snapshot_is_an_orphan_only_if_no_task_can_be_using_it(name: str) -> None:
    cluster = world()
    cluster.pools.snapshot("vm-100-disk-0", name, 10, "pve01")
    (orphan,) = orphans_report(cluster).orphans
    assert orphan.command == f"zfs destroy rpool/data/vm-100-disk-0@{name}"

    cluster.tasks["pve01"] = ["UPID:pve01:00001234:00005678:6AFE0000:vzdump:100:root@pam:"]
    assert orphans_report(cluster).orphans == ()

    cluster.tasks.clear()
    cluster.set_lock(100, "backup")
    assert orphans_report(cluster).orphans == ()
