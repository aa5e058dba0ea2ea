"""Tests for detecting the disks, storages and devices that prevent a snapshot of a guest."""

from __future__ import annotations

import pytest

from pvefleet.facts.guests.replication import REPLICATION_CONFIG
from pvefleet.features.snapshots.prerequisites import creation_obstacles
from pvefleet.model.guests.inventory import guest_inventory
from tests.support.in_memory.world import make_storage_world


def blocker_for(kind: str, line: str, *, ram: bool = False) -> str:
    world = make_storage_world(3)
    (world.vm if kind == "qemu" else world.ct)(100, "pve01", f"{line}\n", status="running")
    facts = world.guest_facts(REPLICATION_CONFIG)
    return "; ".join(found.why for found in creation_obstacles(facts, guest_inventory(facts).guests[0], ram=ram))


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("scsi0: local-zfs:vm-100-disk-0,size=4G", ""),
        ("scsi0: local-lvm:vm-100-disk-0", ""),
        ("scsi0: ceph:vm-100-disk-0", ""),
        ("scsi0: nas:100/vm-100-disk-0.qcow2", ""),
        ("scsi0: san:vm-100-disk-0.qcow2", ""),
        ("scsi0: tree:100/vm-100-disk-0.raw", ""),
        ("unused0: nas:100/vm-100-disk-0.raw", ""),
        ("ide2: local:iso/debian.iso,media=cdrom", ""),
        ("ide2: /dev/sr0,media=cdrom", ""),
        ("ide2: none,media=cdrom", ""),
        ("net0: virtio=AA:BB,bridge=vmbr0", ""),
        (
            "tpmstate0: nas:100/vm-100-disk-1.raw",
            "tpmstate0 (nas:100/vm-100-disk-1.raw) does not support snapshots with this storage and format",
        ),
        (
            "scsi0: san:vm-100-disk-0",
            "scsi0 (san:vm-100-disk-0) does not support snapshots with this storage and format",
        ),
        ("scsi1: /dev/sdb", "scsi1 is the host path /dev/sdb, not a storage volume"),
        ("scsi1: old-nas:vm-100-disk-0", "scsi1 is on storage old-nas, which is not defined"),
    ],
)
def test_host_paths_undefined_storages_and_unsupported_formats_block_a_vm_snapshot(line: str, expected: str) -> None:
    blocker = blocker_for("qemu", line)

    assert blocker.startswith(expected)
    assert bool(blocker) == bool(expected)


def test_a_bind_mount_blocks_a_container_snapshot() -> None:
    assert (
        blocker_for("lxc", "mp0: /srv/media,mp=/media,shared=1")
        == "mp0 is the host path /srv/media, not a storage volume"
    )


@pytest.mark.parametrize(
    ("line", "blocks_ram"),
    [
        ("hostpci0: 0000:01:00.0,pcie=1", True),
        ("hostpci0: mapping=gpu", False),
        ("virtiofs0: dirid=media", True),
        ("usb0: host=1234:5678", False),
    ],
)
def test_raw_pci_passthrough_and_virtiofs_block_only_snapshots_with_ram(line: str, blocks_ram: bool) -> None:
    key = line.partition(":")[0]

    assert blocker_for("qemu", line, ram=True) == (
        f"RAM cannot be saved because of the device {key}" if blocks_ram else ""
    )
    assert blocker_for("qemu", line) == ""
