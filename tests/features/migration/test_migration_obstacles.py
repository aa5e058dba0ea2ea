"""Tests which lines of a guest configuration block a migration, according to the rules of Proxmox VE."""

from __future__ import annotations

import pytest

from parsers import guest_conf, storage_cfg
from pvefleet.features.guests.placement.migration_volumes import cloned_from, fully_copied_disks
from pvefleet.features.guests.placement.node_fit import can_migrate
from pvefleet.model.guests.inventory import guest_inventory
from tests.support.drain_stage import make_empty_world
from tests.support.failover_world import failover_facts
from tests.support.in_memory.state.storages import ALL_STORAGES

EXTRA_STORAGES = (
    "dir: gone\n\tpath /g\n\ndir: chains\n\tpath /c\n\tsnapshot-as-volume-chain 1\n\nlvm: thick\n\tvgname thick\n"
)
STORAGE = {storage.id: storage for storage in storage_cfg.read(f"{ALL_STORAGES}{EXTRA_STORAGES}")}
ACTIVE_STORAGES = frozenset(STORAGE) - {"gone"}
MAPPINGS = (
    "pci gpu\npci \tmap node=pve03\npci vgpu\npci \tlive-migration-capable 1\npci \tmap node=pve03\n"
    "usb key\nusb \tmap node=pve03\ndirectory share\ndirectory \tmap node=pve03\n"
)
DISK = "scsi0: files:100/vm-100-disk-0.qcow2,size=1G\n"
DISK_WITH_SNAPSHOT = f"{DISK}[early]\n{DISK}snaptime: 1\n"


def migration_blockers(
    text: str, *, running: bool = False, kind: str = "qemu", job: str = "", clones: tuple[int, ...] = ()
) -> str:
    world = make_empty_world()
    rows = "".join(f"{name} dir active 9 1 8 1%\n" for name in sorted(ACTIVE_STORAGES))
    for node in world.nodes.values():
        node.overrides["replication-storages"] = (0, f"{ALL_STORAGES}{EXTRA_STORAGES}", "")
        node.overrides["room-storages"] = (0, f"Name Type Status Total Used Available %\n{rows}", "")
        node.overrides["room-mappings"] = (0, MAPPINGS, "")
    (world.vm if kind == "qemu" else world.ct)(100, "pve02", text, status="running" if running else "stopped")
    for clone in clones:
        world.vm(clone, "pve02", f"scsi0: files:100/base-100-disk-0.raw/{clone}/vm-{clone}-disk-0.qcow2\n")
    if job:
        world.job(job, "pve03", on="pve02", exists=False)
    facts = failover_facts(world)
    fit = can_migrate(facts, guest_inventory(facts).guests[0], "pve03")
    assert not fit.doubts
    return "; ".join(obstacle.why for obstacle in fit.obstacles)


@pytest.mark.parametrize("running", [False, True])
@pytest.mark.parametrize(
    "line",
    [
        DISK,
        "scsi0: local-lvm:vm-100-disk-0,size=4G",
        "scsi0: local-zfs:vm-100-disk-0,size=4G,replicate=0",
        "scsi0: nas:100/vm-100-disk-0.qcow2,size=4G",
        "scsi0: nas:9/base-9-disk-0.qcow2/100/vm-100-disk-0.qcow2",
        "scsi0: /dev/mapper/san,shared=1",
        "ide2: nas:iso/debian.iso,media=cdrom",
        "ide2: none,media=cdrom",
        "ide2: local-zfs:vm-100-cloudinit,media=cdrom",
        "usb0: spice\nserial0: socket",
        "hostpci0: mapping=vgpu,pcie=1",
    ],
)
def test_portable_disks_and_devices_do_not_block_online_or_offline_migration(line: str, running: bool) -> None:
    assert migration_blockers(line, running=running) == ""


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        (
            "ide2: cdrom,media=cdrom",
            "ide2 uses the disc in the host's CD/DVD drive; eject it: qm set 100 --ide2 none,media=cdrom",
        ),
        ("ide2: files:iso/x.iso,media=cdrom", "ide2 holds an ISO image on local storage, which blocks migration"),
        ("scsi1: /dev/disk/by-id/ata-x", "scsi1 uses the host path /dev/disk/by-id/ata-x"),
        ("scsi0: local-zfs:base-9-disk-0/vm-100-disk-0", "disk scsi0 is a linked clone of base-9-disk-0"),
        (
            "scsi0: files:9/base-9-disk-0.raw/100/vm-100-disk-0.qcow2",
            "disk scsi0 is a linked clone of base-9-disk-0.raw",
        ),
        ("scsi0: local-zfs:vm-101-disk-0", "disk scsi0 belongs to guest 101"),
        ("unused0: gone:100/vm-100-disk-0.raw", "unused0 is on storage gone, which is not active on pve03"),
        ("name: x\n[PENDING]\nscsi1: /dev/sdb", "scsi1 uses the host path /dev/sdb"),
        ("name: x\n[old]\nide2: cdrom,media=cdrom", "ide2 of snapshot old uses the disc in the host's CD/DVD drive"),
        ("hostpci0: 0000:01:00.0", "hostpci0 is a passed-through host device"),
        ("usb0: host=1234:5678", "usb0 is a passed-through host device"),
        ("hostpci0: mapping=fpga", "hostpci0 uses the resource mapping fpga, which has no device on pve03"),
        ("virtiofs0: dirid=photos", "virtiofs0 uses the resource mapping photos, which has no device on pve03"),
    ],
)
def test_node_bound_disks_and_devices_block_even_an_offline_migration(line: str, expected: str) -> None:
    assert migration_blockers(line).startswith(expected)


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("hostpci0: mapping=gpu", "mapped device hostpci0 does not support live migration"),
        ("usb0: mapping=key,usb3=1", "mapped device usb0 does not support live migration"),
        ("virtiofs0: share", "mapped device virtiofs0 does not support live migration"),
        ("amd-sev: type=std", "memory encryption (amd-sev) blocks live migration"),
        (DISK_WITH_SNAPSHOT, "local disk scsi0 has snapshots, which blocks live migration; shut down the VM first"),
        (
            DISK_WITH_SNAPSHOT.replace("files:100/vm-100-disk-0.qcow2", "local-zfs:vm-100-disk-0"),
            "local disk scsi0 has snapshots",
        ),
    ],
)
def test_mapped_devices_sev_and_local_snapshots_block_only_live_migration(text: str, expected: str) -> None:
    assert migration_blockers(text, running=True).startswith(expected)
    assert migration_blockers(text) == ""


def test_local_snapshots_do_not_block_live_migration_to_a_replication_target() -> None:
    text = DISK_WITH_SNAPSHOT.replace("files:100/vm-100-disk-0.qcow2", "local-zfs:vm-100-disk-0")
    assert migration_blockers(text, running=True, job="100-0") == ""


@pytest.mark.parametrize(
    ("volume", "kind", "migratable"),
    [
        ("files:100/vm-100-disk-0.qcow2", "qemu", True),
        ("tree:100/vm-100-disk-0.raw", "qemu", True),
        ("local-zfs:vm-100-disk-0", "lxc", True),
        ("chains:100/vm-100-disk-0.qcow2", "qemu", False),
        ("local-lvm:vm-100-disk-0", "qemu", False),
        ("local-lvm:vm-100-disk-0", "lxc", False),
    ],
)
def test_disks_with_snapshots_migrate_only_from_storage_types_that_can_export_them(
    volume: str, kind: str, migratable: bool
) -> None:
    key = "scsi0" if kind == "qemu" else "rootfs"
    text = f"{key}: {volume},size=1G\n[old]\n{key}: {volume},size=1G\n"
    reason = migration_blockers(text, kind=kind)
    assert reason == (
        ""
        if migratable
        else f"disk {key} has snapshots, which cannot be migrated from storage {volume.partition(':')[0]}"
    )


def test_a_qcow2_disk_on_lvm_migrates_only_while_the_vm_is_running() -> None:
    assert migration_blockers("scsi0: thick:vm-100-disk-0.qcow2", running=True) == ""
    assert (
        migration_blockers("scsi0: thick:vm-100-disk-0.qcow2")
        == "disk scsi0 is qcow2 on LVM, which can only be migrated as a regular disk of a running VM"
    )


@pytest.mark.parametrize(("line", "kind"), [(DISK, "qemu"), ("mp0: /srv,mp=/srv,shared=1", "lxc")])
def test_a_volume_that_breaks_the_replication_job_to_the_target_blocks_migration(line: str, kind: str) -> None:
    """A migration starts by running the replication job."""
    assert "so replication job 100-0 fails" in migration_blockers(line, kind=kind, job="100-0")
    assert migration_blockers(line.rstrip() + ",replicate=0", kind=kind, job="100-0") == ""


def test_a_bind_mount_blocks_container_migration_but_a_device_entry_does_not() -> None:
    assert migration_blockers("mp0: /srv/shop,mp=/srv", kind="lxc") == "mp0 uses the host path /srv/shop"
    assert migration_blockers("dev0: /dev/ttyUSB0", kind="lxc") == ""


def test_a_template_with_linked_clones_on_local_storage_cannot_migrate() -> None:
    clone = guest_conf.read("scsi0: files:100/base-100-disk-0.raw/101/vm-101-disk-0.qcow2\n")
    assert cloned_from(clone) == {100}
    assert (
        migration_blockers("template: 1\nscsi0: files:100/base-100-disk-0.raw", clones=(101,))
        == "the template has linked clones on local storage: 101"
    )


def test_file_and_lvm_disks_count_as_fully_copied_to_the_migration_target() -> None:
    text = (
        f"{DISK}scsi1: local-lvm:vm-100-disk-1,size=2G\nscsi2: local-zfs:vm-100-disk-2,size=4G\nide2: none,media=cdrom"
    )
    assert list(fully_copied_disks(guest_conf.read(text), STORAGE)) == [("files", 2**30), ("local-lvm", 2 * 2**30)]
