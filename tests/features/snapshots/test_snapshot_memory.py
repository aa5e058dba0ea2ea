"""Tests for predicting the storage on which Proxmox VE saves the RAM state of a VM."""

from __future__ import annotations

import pytest

from parsers import guest_conf, storage_cfg
from pvefleet.features.snapshots.saved_ram import storage_of_memory

STORAGES = {
    storage.id: storage
    for storage in storage_cfg.read(
        "dir: local\n\tpath /var/lib/vz\n\n"
        "zfspool: fast\n\tpool fast\n\n"
        "dir: slow\n\tpath /srv\n\n"
        "rbd: ceph\n\tpool rbd\n\n"
        "nfs: nas\n\tserver 10.0.0.1\n\tpath /mnt/pve/nas\n"
    )
}


@pytest.mark.parametrize(
    ("text", "storage"),
    [
        ("scsi0: fast:vm-1-disk-0\nvmstatestorage: slow\n", "slow"),
        ("scsi0: fast:vm-1-disk-0\nide2: nas:iso/x.iso,media=cdrom\n", "fast"),
        ("scsi0: fast:vm-1-disk-0\nscsi1: slow:1/vm-1-disk-0.qcow2\n", "slow"),
        ("scsi0: fast:vm-1-disk-0\nscsi1: ceph:vm-1-disk-0\n", "ceph"),
        ("scsi0: ceph:vm-1-disk-0\nscsi1: nas:1/vm-1-disk-0.qcow2\n", "nas"),
        ("name: without-disks\n", "local"),
    ],
)
def test_the_ram_state_storage_follows_the_proxmox_ve_order_of_preference(text: str, storage: str) -> None:
    assert storage_of_memory(guest_conf.read(text), STORAGES) == storage
