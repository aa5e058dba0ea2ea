"""Snapshots that a disk has alone, or a configuration alone; and those that only look so."""

from __future__ import annotations

from typing import Any

import pytest

from pvefleet.core.errors import ExitCode
from pvefleet.facts.replication import REPLICATION
from pvefleet.facts.volumes import VOLUMES
from pvefleet.facts.zfs import SNAPSHOT_SIZES, ZFS
from pvefleet.guests.selector import parse
from pvefleet.snapshots.orphans import find_orphans
from pvefleet.snapshots.report import OrphansReport
from tests.support.replication_world import ReplicationWorld

DISK = "rpool/data/vm-100-disk-0"


def world() -> ReplicationWorld:
    """A replicated machine of pve01 whose one snapshot is on its disk, and on the copy."""
    made = ReplicationWorld()
    made.job("100-0", "pve02")
    place = ("pve01", "qemu", 100)
    made.shared.confs[place] += "parent: one\n\n[one]\nscsi0: local-zfs:vm-100-disk-0\nsnaptime: 1000\n"
    for name in ("one", "__replicate_100-0_1794999700__"):
        made.pools.snapshot("vm-100-disk-0", name, 300, "pve01", "pve02")
    return made


def found(made: ReplicationWorld, selector: str = "@all") -> OrphansReport:
    sections = (REPLICATION, ZFS, SNAPSHOT_SIZES, VOLUMES)
    return find_orphans(made.listing(*sections), parse(selector))


def rows(report: OrphansReport) -> list[tuple[str, str, str]]:
    return [(one.kind, one.node, f"{one.dataset}@{one.snapshot}") for one in report.orphans]


def test_what_fits_together_is_none() -> None:
    report = found(world())

    assert (report.orphans, report.exit_code, report.nodes_read) == ((), ExitCode.OK, 3)


def test_on_the_disk_alone() -> None:
    made = world()
    made.pools.snapshot("vm-100-disk-0", "left-behind", 7, "pve01")
    made.pools.snapshot("vm-100-disk-0", "__replicate_100-7_1794990000__", 9, "pve01")
    made.pools.snapshot("vm-555-disk-0", "old", 11, "pve03")

    report = found(made)

    assert rows(report) == [
        ("no-job", "pve01", f"{DISK}@__replicate_100-7_1794990000__"),
        ("no-entry", "pve01", f"{DISK}@left-behind"),
        ("no-guest", "pve03", "rpool/data/vm-555-disk-0@old"),
    ]
    assert [one.bytes for one in report.orphans] == [9 << 20, 7 << 20, 11 << 20]
    assert report.orphans[1].command == f"zfs destroy {DISK}@left-behind"
    assert report.exit_code is ExitCode.WARNING
    assert len(found(made, "100").orphans) == 2


def test_in_the_configuration_alone() -> None:
    made = world()
    made.pools.volume("pve01", "vm-100-disk-0").snapshots.pop(0)

    (one,) = found(made).orphans

    assert (one.kind, one.bytes, one.command) == ("no-disk", None, "qm delsnapshot 100 one --force 1")


def test_memory_that_a_snapshot_has_left() -> None:
    made = world()
    place = ("pve01", "qemu", 100)
    made.shared.confs[place] += "vmstate: local-zfs:vm-100-state-one\n"
    made.vm(300, "pve02", "scsi0: local-lvm:vm-300-disk-0\nvmstate: local-lvm:vm-300-state-suspend-2026-11-20\n")
    for name in ("vm-100-state-one", "vm-100-state-two_b", "vm-555-state-old"):
        made.pools.volume("pve01", name)
    files = ("vm-300-disk-0", "vm-300-state-suspend-2026-11-20", "vm-300-state-lost")
    made.holdings["pve02"] = {("local-lvm", "lvmthin"): files}

    assert [(one.kind, one.dataset, one.command) for one in found(made).orphans] == [
        ("no-entry", "rpool/data/vm-100-state-two_b", "zfs destroy rpool/data/vm-100-state-two_b"),
        ("no-entry", "local-lvm:vm-300-state-lost", "pvesm free local-lvm:vm-300-state-lost"),
        ("no-guest", "rpool/data/vm-555-state-old", "zfs destroy rpool/data/vm-555-state-old"),
    ]
    for node in made.nodes.values():
        node.overrides["replication-storages"] = (124, "", "")
    assert not [one for one in found(made).orphans if one.dataset.startswith("rpool/data/vm-")]


def test_where_nothing_was_read_nothing_is_known() -> None:
    made = world()
    made.pools.without.update(made.nodes)
    for node in made.nodes.values():
        node.overrides["volumes"] = (124, "", "")

    report = found(made)

    assert (report.orphans, report.exit_code, report.nodes_read) == ((), ExitCode.NO_NODE_READ, 0)


FORMS = (
    # storage, type; the disk's volume; a snapshot of a name; what removes it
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
    # Newer volumes stand on the links of a chain.
    ("chain", "nfs", "{0}/vm-{0}-disk-0.qcow2", "{0}/snap-{1}-vm-{0}-disk-0.qcow2", ""),
    ("san", "lvm", "vm-{}-disk-0.qcow2", "snap_vm-{}-disk-0_{}.qcow2", ""),
)


@pytest.mark.parametrize(("storage", "kind", "disk", "snapshot", "removal"), FORMS, ids=[one[0] for one in FORMS])
def test_every_storage_that_makes_snapshots_is_looked_at(
    storage: str, kind: str, disk: str, snapshot: str, removal: str
) -> None:
    made = ReplicationWorld()
    volume = f"scsi0: {storage}:{disk.format(300)}\n"
    made.vm(300, "pve01", f"{volume}parent: kept_1\n\n[kept_1]\n{volume}snaptime: 1\n\n[torn]\n{volume}snaptime: 2\n")
    holds = [
        disk.format(300),
        snapshot.format(300, "kept_1"),
        snapshot.format(300, "left-1"),
        snapshot.format(9, "old"),
    ]
    made.holdings["pve01"] = {(storage, kind): tuple(holds)}

    report = found(made)

    none, left, torn = report.orphans
    assert (none.kind, none.vmid, none.snapshot) == ("no-guest", 9, "old")
    assert (left.kind, left.dataset, left.snapshot) == ("no-entry", f"{storage}:vm-300-disk-0", "left-1")
    assert left.command == removal.format(300, "left-1")
    assert (torn.kind, torn.dataset, torn.snapshot) == ("no-disk", f"{storage}:vm-300-disk-0", "torn")
    assert torn.command == ("qm delsnapshot 300 torn --force 1" if removal else "")
    assert report.exit_code is ExitCode.WARNING


def test_what_nodes_share_is_told_once() -> None:
    made = ReplicationWorld()
    for node in made.nodes:
        made.holdings[node] = {("nas", "nfs"): ("9/vm-9-disk-0.qcow2:old",)}
    assert [(one.node, one.snapshot) for one in found(made).orphans] == [("pve01", "old")]


@pytest.mark.parametrize("holdings", [{("nas", "nfs"): None}, {}], ids=["it does not answer", "it is not read"])
def test_a_guests_storage_that_was_not_read_never_passes_for_clean(holdings: Any) -> None:
    made = world()
    made.vm(300, "pve02", "scsi0: nas:300/vm-300-disk-0.qcow2\n")
    made.holdings["pve02"] = holdings

    report = found(made, "300")

    assert [(one.code, one.subject, one.message) for one in report.findings] == [
        ("SNP-W-0006", "nas", "the snapshots on storage nas could not be read on pve02")
    ]
    assert (report.orphans, report.exit_code) == ((), ExitCode.WARNING)
    # Those of others are their own matter.
    assert found(made, "100").exit_code is ExitCode.OK


@pytest.mark.parametrize("status", [0, 1], ids=["omitted", "failed"])
@pytest.mark.parametrize(("node", "selector"), [("pve01", "100"), ("pve03", "@all")])
def test_an_unlisted_zfs_pool_is_reported_as_unread(node: str, selector: str, status: int) -> None:
    made = world()
    made[node].overrides |= dict.fromkeys(("zfs-datasets", "zfs-snapshots"), (status, "", ""))

    report = found(made, selector)

    assert ("SNP-W-0006", "local-zfs") in [(finding.code, finding.subject) for finding in report.findings]
    assert (report.orphans, report.exit_code) == ((), ExitCode.WARNING)


def test_a_directory_that_lacks_the_guests_disk_is_reported_as_unread() -> None:
    made = ReplicationWorld()
    made.vm(300, "pve02", "scsi0: files:300/vm-300-disk-0.qcow2\n")
    made.holdings["pve02"] = {("files", "dir"): ()}

    assert [(finding.code, finding.subject) for finding in found(made).findings] == [("SNP-W-0006", "files")]


def test_replication_snapshots_are_kept_if_an_unlisted_pool_may_have_another_disk() -> None:
    made = ReplicationWorld()
    for age in (600, 300):
        made.pools.snapshot("vm-555-disk-0", f"__replicate_555-0_{1795000000 - age}__", age, "pve03")
    assert [bool(orphan.command) for orphan in found(made).orphans] == [True, False]

    for node in made.nodes.values():
        node.overrides["replication-storages"] = (
            0,
            "zfspool: one\n\tpool rpool/data\n\nzfspool: two\n\tpool tank\n",
            "",
        )

    assert [orphan.command for orphan in found(made).orphans] == ["", ""]
