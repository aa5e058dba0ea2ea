"""Check that intact snapshots are recognized on every storage, and that no orphan is deleted without proof."""

from __future__ import annotations

import pytest

from pvefleet.core.errors import ExitCode
from pvefleet.engine import planning
from pvefleet.facts.guests.replication import REPLICATION
from pvefleet.facts.storage.volumes import VOLUMES
from pvefleet.facts.storage.zfs import SNAPSHOT_SIZES, ZFS
from pvefleet.features.anonymize.pseudonyms import Pseudonyms
from pvefleet.features.guests.selector import parse
from pvefleet.features.snapshots.orphan_proof import UNKNOWN_OWNER
from pvefleet.features.snapshots.orphans import find_orphans
from pvefleet.features.snapshots.report import OrphansReport
from pvefleet.features.snapshots.rollback import RollbackGuest
from tests.support.in_memory.state.storages import volumes_answer
from tests.support.in_memory.world import World, make_storage_world
from tests.support.plans import facts_for
from tests.support.storage_captures import storage_capture


def orphans_report(world: World) -> OrphansReport:
    return find_orphans(world.guest_facts(REPLICATION, ZFS, SNAPSHOT_SIZES, VOLUMES), parse("@all"))


def rollback_refusals(world: World, vmid: int, snapshot: str) -> tuple[str, ...]:
    rollback = RollbackGuest(str(vmid), snapshot, 1)
    return planning.plan(rollback, facts_for(rollback, world.guest_facts), ()).report.refusals


def with_snapshots(disks: str, *names: str) -> str:
    """Return a configuration in which the guest and each of its snapshots have the options *disks*."""
    sections = "".join(f"\n[{name}]\n{disks}snaptime: {number}\n" for number, name in enumerate(names, 1))
    return f"{disks}parent: {names[-1]}\n{sections}"


def test_snapshots_in_the_output_of_the_real_lvs_are_no_orphans_and_can_be_rolled_back() -> None:
    world = make_storage_world()
    world.vm(100, "pve01", with_snapshots("scsi0: local-lvm:vm-100-disk-0\nscsi1: local-lvm:vm-100-disk-1\n", "one"))
    world.ct(101, "pve01", with_snapshots("rootfs: local-lvm:vm-101-disk-0\n", "one", "before-upgrade"))
    names = "".join(f"name\t{line.strip()}\n" for line in storage_capture("lvs", "thin-volumes").out.splitlines())
    world["pve01"].overrides["volumes"] = volumes_answer({("local-lvm", "lvmthin"): f"{names}whole\n"})

    report = orphans_report(world)

    assert (report.orphans, report.findings, report.exit_code) == ((), (), ExitCode.OK)
    assert rollback_refusals(world, 101, "one") == ()


INTACT = {
    "Btrfs subvolume": ("tree", "btrfs", "300/subvol-300-disk-0.subvol", "{volume} {volume}@one"),
    "Btrfs raw image": ("tree", "btrfs", "300/vm-300-disk-0.raw", "300/vm-300-disk-0 300/vm-300-disk-0@one"),
    "underscore on LVM-thin": ("local-lvm", "lvmthin", "vm-300-db_data", "vm-300-db {volume} snap_{volume}_one"),
    "underscore on LVM": ("san", "lvm", "vm-300-db_data.qcow2", "{volume} snap_vm-300-db_data_one.qcow2"),
    "dot on LVM-thin": ("local-lvm", "lvmthin", "vm-300-a.raw", "{volume} snap_{volume}_one"),
    "volume of a deleted guest": ("local-lvm", "lvmthin", "vm-9-disk-0", "{volume} snap_{volume}_one"),
    "linked clone on RBD": ("ceph", "rbd", "base-9-disk-0/vm-300-disk-0", "vm-300-disk-0 vm-300-disk-0@one"),
    "file without a VMID": ("files", "dir", "300/data.qcow2", "{volume} {volume}:one"),
}
"""The storage, its type, the volume in the configuration, and the listed names."""


@pytest.mark.parametrize(("storage", "kind", "volume", "listed"), INTACT.values(), ids=INTACT)
def test_an_intact_snapshot_is_no_orphan_and_can_be_rolled_back(
    storage: str, kind: str, volume: str, listed: str
) -> None:
    world = make_storage_world()
    if volume.endswith(".subvol"):
        world.ct(300, "pve01", with_snapshots(f"rootfs: {storage}:{volume},size=0T\n", "one"))
    else:
        world.vm(300, "pve01", with_snapshots(f"scsi0: {storage}:{volume},size=4G\n", "one"))
    world.storage_contents["pve01"] = {(storage, kind): tuple(listed.format(volume=volume).split())}

    assert orphans_report(world).orphans == ()
    assert rollback_refusals(world, 300, "one") == ()


def test_an_orphan_is_attributed_to_the_existing_disk_whose_name_has_an_underscore() -> None:
    world = make_storage_world()
    world.vm(300, "pve01", "scsi0: local-lvm:vm-300-db_data\n")
    world.storage_contents["pve01"] = {
        ("local-lvm", "lvmthin"): ("vm-300-db_data", "snap_vm-300-db_data___migration__")
    }

    (orphan,) = orphans_report(world).orphans

    assert (orphan.dataset, orphan.snapshot) == ("local-lvm:vm-300-db_data", "__migration__")
    assert orphan.command == "lvremove pve/snap_vm-300-db_data___migration__"


def test_thin_volumes_are_not_reported_for_a_thick_storage_on_the_same_volume_group() -> None:
    world = make_storage_world()
    world.storage_cfg += "lvm: thick\n\tvgname pve\n\tcontent images\n\n"
    config = with_snapshots("scsi0: local-lvm:vm-300-disk-0\n", "one")
    world.vm(300, "pve01", f"{config}vmstate: local-lvm:vm-300-state-one\n")
    thin = ("vm-300-disk-0", "snap_vm-300-disk-0_one", "vm-300-state-one", "vm-300-state-lost")
    world.storage_contents["pve01"] = {("local-lvm", "lvmthin"): thin, ("thick", "lvm"): ("root", "data", *thin)}

    assert [orphan.command for orphan in orphans_report(world).orphans] == ["pvesm free local-lvm:vm-300-state-lost"]


def test_ram_states_are_no_orphans_on_a_second_storage_for_the_same_rbd_pool() -> None:
    world = make_storage_world()
    world.storage_cfg += "rbd: ceph-ct\n\tpool guests\n\tcontent rootdir\n\n"
    config = with_snapshots("scsi0: ceph:vm-300-disk-0\n", "one")
    world.vm(300, "pve01", f"{config}vmstate: ceph:vm-300-state-one\n")
    world.vm(301, "pve01", "lock: suspended\nvmstate: ceph:vm-301-state-suspend-2026-11-20\n")
    names = ("vm-300-disk-0", "vm-300-disk-0@one", "vm-300-state-one", "vm-301-state-suspend-2026-11-20")
    world.storage_contents["pve01"] = {("ceph", "rbd"): names, ("ceph-ct", "rbd"): names}

    assert orphans_report(world).orphans == ()


def test_a_zfs_volume_with_the_vmid_of_a_deleted_guest_is_protected_by_the_guest_that_uses_it() -> None:
    world = make_storage_world()
    world.vm(300, "pve01", with_snapshots("scsi0: local-zfs:vm-9-disk-0\n", "one"))
    for name in ("one", "vzdump", "__migration__"):
        world.pools.snapshot("vm-9-disk-0", name, 300, "pve01")

    orphans = orphans_report(world).orphans

    assert [(orphan.snapshot, orphan.command) for orphan in orphans] == [("__migration__", ""), ("vzdump", "")]
    assert orphans[1].doubt == "the configuration of guest 300 refers to vm-9-disk-0"


@pytest.mark.parametrize("options", [("-p", "guests", "--namespace", "site b", "-m", "192.0.2.50"), ()])
def test_the_rbd_command_has_the_options_of_the_listing_and_is_omitted_without_them(options: tuple[str, ...]) -> None:
    world = make_storage_world()
    world.vm(300, "pve01", "scsi0: ceph:vm-300-disk-0\n")
    rows = "".join(f"option\t{option}\n" for option in options) + "name\tvm-300-disk-0\nname\tvm-300-disk-0@vzdump\n"
    world["pve01"].overrides["volumes"] = volumes_answer({("ceph", "rbd"): f"{rows}whole\n"})

    (orphan,) = orphans_report(world).orphans

    expected = "rbd -p guests --namespace 'site b' -m 192.0.2.50 snap rm vm-300-disk-0@vzdump"
    assert (orphan.command, bool(orphan.inspection)) == ((expected, False) if options else ("", True))


def test_no_removal_command_is_printed_for_a_storage_that_the_report_calls_unread() -> None:
    world = make_storage_world()
    world.vm(300, "pve01", "scsi0: local-lvm:vm-300-disk-0\nscsi1: local-lvm:vm-300-disk-1\n")
    world.storage_contents["pve01"] = {("local-lvm", "lvmthin"): ("vm-300-disk-0", "snap_vm-300-disk-0_old")}

    report = orphans_report(world)

    assert [(finding.code, finding.subject) for finding in report.findings] == [("SNP-W-0006", "local-lvm")]
    assert [(orphan.command, orphan.doubt, orphan.inspection) for orphan in report.orphans] == [
        (
            "",
            "storage local-lvm could not be read completely",
            "grep -rF --include='*.conf' vm-300-disk-0 /etc/pve/nodes",
        )
    ]


def test_no_removal_command_is_printed_while_a_task_runs_on_the_guest() -> None:
    world = make_storage_world()
    world.vm(100, "pve01", "scsi0: local-zfs:vm-100-disk-0\n")
    world.pools.snapshot("vm-100-disk-0", "new", 1, "pve01")
    world.tasks["pve01"] = ["UPID:pve01:00001234:00005678:6AFE0000:qmsnapshot:100:root@pam:"]

    (orphan,) = orphans_report(world).orphans

    assert (orphan.command, orphan.doubt) == ("", "a task is running on guest 100")


def test_no_removal_command_is_printed_for_a_missing_guest_on_shared_storage() -> None:
    world = make_storage_world()
    world.storage_contents["pve01"] = {("ceph", "rbd"): ("vm-9-disk-0", "vm-9-disk-0@vzdump", "vm-9-state-old")}

    assert [(orphan.kind, orphan.command) for orphan in orphans_report(world).orphans] == [("no-guest", "")] * 2


def aliased_rbd_world(*, anonymized: bool = False) -> World:
    """Return a cluster whose storages ``alias`` and ``ceph`` are one pool, as the real rbd has listed it."""
    world = make_storage_world()
    world.storage_cfg += "rbd: alias\n\tpool guests\n\n"
    config = with_snapshots("scsi0: ceph:vm-200-disk-0\n", "one", "before-upgrade", "ram")
    world.vm(200, "pve01", f"{config}vmstate: ceph:vm-200-state-ram\n")
    listings = {}
    for storage, case in (("alias", "alias"), ("ceph", "images")):
        row = f"rbd\t{storage_capture('rbd', case).out}"
        row = Pseudonyms(b"key").mask(row) if anonymized else row
        listings[storage, "rbd"] = f"option\t-p\noption\tguests\n{row}whole\n"
    world["pve01"].overrides["volumes"] = volumes_answer(listings)
    return world


def test_an_anonymized_rbd_listing_keeps_its_aliases_and_protected_snapshots() -> None:
    orphans = orphans_report(aliased_rbd_world(anonymized=True)).orphans

    assert [orphan.doubt == UNKNOWN_OWNER for orphan in orphans] == [False, True, True]
    assert "protected" in orphans[0].doubt


def test_an_rbd_orphan_is_reported_once_with_its_full_name_and_is_kept_if_protected() -> None:
    orphans = orphans_report(aliased_rbd_world()).orphans

    assert [(orphan.dataset, orphan.snapshot) for orphan in orphans] == [
        ("ceph:vm-200-disk-0", name) for name in ("cloned", "left", "one more")
    ]
    assert orphans[0].inspection == "rbd -p guests children vm-200-disk-0@cloned"


@pytest.mark.parametrize(("option", "is_removable"), [("unused0", True), ("description", False)])
def test_a_snapshot_on_shared_storage_is_removed_only_if_a_guest_has_the_disk_on_that_storage(
    option: str, is_removable: bool
) -> None:
    """Another cluster that uses the storage can have a guest with the same VMID."""
    world = make_storage_world()
    world.vm(300, "pve01", f"scsi0: local-zfs:vm-300-disk-0\n{option}: ceph:vm-300-disk-0\n")
    world.storage_contents["pve01"] = {("ceph", "rbd"): ("vm-300-disk-0", "vm-300-disk-0@vzdump")}

    (orphan,) = orphans_report(world).orphans

    assert (bool(orphan.command), "outside the cluster" in orphan.doubt) == (is_removable, not is_removable)
