"""Test which volumes the emulated `qm migrate` and `pct migrate` copy, and that their errors match the real ones."""

from __future__ import annotations

import io
import re
from contextlib import nullcontext
from pathlib import Path

import pytest

from lab.pve import guest_config, migration_scan, storage, volume_stream
from lab.pve.cfs import CommandError
from lab.pve.guests import LXC, QEMU
from lab.pve.storage import Storage
from lab.pve.zfs_plugin import ZfsPlugin

CFG = """\
dir: local
\tpath {top}

zfspool: local-zfs
\tpool rpool/data

dir: here
\tpath /h
\tnodes pve01

nfs: nas
\tpath /mnt/pve/nas

lvmthin: thin
\tvgname pve
"""
DISK = "scsi0: local:110/vm-110-disk-0.qcow2,size=1G\n"


@pytest.fixture
def storages(tmp_path: Path) -> dict[str, Storage]:
    (tmp_path / "storage.cfg").write_text(CFG.format(top=tmp_path / "vz"))
    return storage.read(tmp_path / "storage.cfg")


def scan(
    storages: dict[str, Storage], text: str, *, running: bool = False, job: bool = False, container: bool = False
) -> tuple[list[str], list[str]]:
    kind = LXC if container else QEMU
    config = guest_config.parse(text)
    found, errors = migration_scan.scan(
        kind, 110, config, storages, target="pve02", running=running, job=job, local_disks=True
    )
    return [disk.line(kind) for disk in found], errors


@pytest.mark.parametrize(
    ("text", "line"),
    [
        (DISK, "found local disk 'local:110/vm-110-disk-0.qcow2' (attached)"),
        ("unused0: thin:vm-110-disk-1\n", "found local disk 'thin:vm-110-disk-1' (unused)"),
        (
            "[old]\nscsi0: local-zfs:vm-110-disk-2,size=1G\n",
            "found local disk 'local-zfs:vm-110-disk-2' (referenced by snapshot(s))",
        ),
    ],
)
def test_migration_scan_lists_local_disks_and_skips_shared_volumes(
    storages: dict[str, Storage], text: str, line: str
) -> None:
    shared = "scsi5: nas:110/vm-110-disk-5.raw\nide2: nas:iso/x.iso,media=cdrom\nide3: none,media=cdrom\n"
    assert scan(storages, shared + text) == ([line], [])


def test_migration_scan_reports_zfs_disks_as_replicated_unless_replicate_is_0(storages: dict[str, Storage]) -> None:
    text = "scsi0: local-zfs:vm-110-disk-0,size=1G\nscsi1: local-zfs:vm-110-disk-1,replicate=0\n"
    assert scan(storages, text, job=True) == (
        [
            "found local, replicated disk 'local-zfs:vm-110-disk-0' (attached)",
            "found local disk 'local-zfs:vm-110-disk-1' (attached)",
        ],
        [],
    )


@pytest.mark.parametrize(
    ("line", "why"),
    [
        ("ide2: local:iso/x.iso,media=cdrom", "can't migrate local disk 'local:iso/x.iso': local cdrom image"),
        ("ide2: cdrom,media=cdrom", "can't migrate local cdrom drive"),
        ("scsi0: /dev/sdb", "can't migrate local disk '/dev/sdb': local file/device"),
        (
            "scsi0: local-zfs:base-9-disk-0/vm-110-disk-0",
            "can't migrate local disk 'local-zfs:base-9-disk-0/vm-110-disk-0': clone of 'base-9-disk-0'",
        ),
        (
            "scsi0: here:110/vm-110-disk-0.raw",
            "can't migrate local disk 'here:110/vm-110-disk-0.raw': storage 'here' is not available on node 'pve02'",
        ),
    ],
)
def test_migration_scan_reports_each_kind_of_volume_that_blocks_a_vm_migration(
    storages: dict[str, Storage], line: str, why: str
) -> None:
    assert scan(storages, f"{line}\n")[1] == [why]


def test_qcow2_snapshots_block_live_migration_and_lvm_thin_snapshots_block_offline_too(
    storages: dict[str, Storage],
) -> None:
    text = f"{DISK}\n[old]\n{DISK}"
    assert scan(storages, text)[1] == []
    (live,) = scan(storages, text, running=True)[1]
    assert live.endswith("online storage migration not possible if non-replicated snapshot exists")
    (never,) = scan(storages, "scsi0: thin:vm-110-disk-0\n\n[old]\nscsi0: thin:vm-110-disk-0\n")[1]
    assert never.endswith("non-migratable snapshot exists")


@pytest.mark.parametrize(
    ("line", "running", "expected_error"),
    [
        ("usb0: spice\nserial0: socket", True, ""),
        ("usb0: host=1234:5678", False, "can't migrate VM which uses local devices: usb0"),
        ("ivshmem: size=16", True, "can't migrate VM which uses local devices: ivshmem"),
        ("vga: std,clipboard=vnc\nmachine: pc-q35-10.1", True, ""),
        (
            "vga: std,clipboard=vnc\nmachine: pc-q35-9.2",
            True,
            "VMs with 'clipboard' set to 'vnc' are not live migratable with QEMU/machine versions older than 10.1!",
        ),
        ("hostpci0: mapping=gpu", False, ""),
        (
            "hostpci0: mapping=gpu",
            True,
            "can't live migrate running VM which uses following mapped devices: hostpci0:gpu",
        ),
        ("hostpci0: mapping=vgpu,pcie=1", True, ""),
        ("hostpci0: mapping=fpga", False, "can't migrate to 'pve02': missing mapped devices hostpci0"),
    ],
)
def test_qm_migrate_refuses_vms_with_devices_that_cannot_be_migrated(
    tmp_path: Path, line: str, running: bool, expected_error: str
) -> None:
    (tmp_path / "pci.cfg").write_text(
        "gpu\n\tmap id=1,node=pve02,path=0000:01:00\n\nvgpu\n\tlive-migration-capable 1\n\tmap id=1,node=pve02\n\n"
        "fpga\n\tmap id=1,node=pve03,path=0000:01:00\n"
    )
    config = guest_config.parse(f"{line}\n")
    with pytest.raises(CommandError, match=f"^{re.escape(expected_error)}$") if expected_error else nullcontext():
        migration_scan.check_local_resources(QEMU, config, "pve02", running=running, mappings=tmp_path)


def test_pct_migrate_refuses_a_container_with_a_bind_mount(tmp_path: Path) -> None:
    config = guest_config.parse("rootfs: local-zfs:subvol-110-disk-0\nmp0: /srv,mp=/srv\n")
    with pytest.raises(CommandError, match="cannot migrate local bind mount point 'mp0'"):
        migration_scan.check_local_resources(LXC, config, "pve02", running=False, mappings=tmp_path)


def test_file_volume_transfer_includes_snapshots_and_never_overwrites_a_volume(
    storages: dict[str, Storage], tmp_path: Path
) -> None:
    volume, zfs = storage.volume("local:110/vm-110-disk-0.qcow2", storages), ZfsPlugin(tmp_path / "node")
    storage.allocate(volume, 1 << 30, zfs)
    volume.path.write_text("early")
    storage.take_snapshot(volume, "old", zfs)
    volume.path.write_text("late")
    with volume_stream.packed(volume) as stream:
        sent = stream.read()
    with pytest.raises(CommandError, match="already exists"):
        volume_stream.unpack(volume, io.BytesIO(sent))

    storage.free(volume, zfs)
    volume_stream.unpack(volume, io.BytesIO(sent))

    assert volume.path.read_text() == "late"
    storage.rollback(volume, "old", zfs)
    assert volume.path.read_text() == "early"
