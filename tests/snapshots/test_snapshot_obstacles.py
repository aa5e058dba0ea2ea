"""Of which guests Proxmox VE takes no snapshot: by their disks, their storages, and what holds their memory."""

from __future__ import annotations

import pytest

from pvefleet.facts.replication import REPLICATION_CONFIG
from pvefleet.guests.inventory import guest_inventory
from pvefleet.snapshots.create_checks import snapshot_blockers
from tests.support.replication_world import ReplicationWorld


def why(kind: str, line: str, *, ram: bool = False) -> str:
    world = ReplicationWorld(3)
    (world.vm if kind == "qemu" else world.ct)(100, "pve01", f"{line}\n", status="running")
    facts = world.listing(REPLICATION_CONFIG)
    return snapshot_blockers(facts, guest_inventory(facts).guests, ram=ram).get(100, "")


@pytest.mark.parametrize(
    ("line", "said"),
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
def test_disks_of_which_no_snapshot_can_be_taken(line: str, said: str) -> None:
    found = why("qemu", line)

    assert found.startswith(said)
    assert bool(found) == bool(said)


def test_a_folder_of_the_node_in_a_container() -> None:
    assert why("lxc", "mp0: /srv/media,mp=/media,shared=1") == "mp0 is the host path /srv/media, not a storage volume"


@pytest.mark.parametrize(
    ("line", "held"),
    [
        ("hostpci0: 0000:01:00.0,pcie=1", True),
        ("hostpci0: mapping=gpu", False),
        ("virtiofs0: dirid=media", True),
        ("usb0: host=1234:5678", False),
    ],
)
def test_devices_that_keep_the_memory_from_being_saved(line: str, held: bool) -> None:
    key = line.partition(":")[0]

    assert why("qemu", line, ram=True) == (f"RAM cannot be saved because of the device {key}" if held else "")
    assert why("qemu", line) == ""
