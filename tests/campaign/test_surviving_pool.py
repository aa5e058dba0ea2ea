"""``node.restore`` imports a data pool that has survived a reinstallation, on real OpenZFS."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from lab import scenes
from lab.client import Lab
from lab.launch import free_block
from tests.support.restore_lab import RestoreLab
from tests.system.conftest import FIRST_BLOCK

pytestmark = [pytest.mark.lab, pytest.mark.zfs, pytest.mark.timeout(900)]

HOST = "pve01"
INTERFACES = "auto eth0\niface eth0 inet static\n\taddress 10.77.0.1/24\n"
DISK = "/dev/zvol/tank/vm-100-disk-0"
# The data disk is a volume of rpool, so that a rollback can return the pool to a state in which it was not exported.
ATTACH = "dmsetup create disk1 --table '0 614400 linear /dev/zvol/rpool/disk1 0'"
SET_HOST_ID = "echo {} >/sys/module/spl/parameters/spl_hostid"
CREATE_POOL = (
    f"echo {HOST} >/proc/sys/kernel/hostname; {SET_HOST_ID.format(1)}; zfs create -V 300M rpool/disk1; "
    f"until test -e /dev/zvol/rpool/disk1; do sleep 0.2; done; {ATTACH}; zpool create tank /dev/mapper/disk1"
)
LOSE_POOL = (
    "zpool sync tank; sync; zfs snapshot rpool/disk1@in-use; zpool export tank; dmsetup remove --retry disk1; "
    f"zfs rollback rpool/disk1@in-use; {ATTACH}; {SET_HOST_ID.format(2)}"
)


@pytest.fixture
def site(tmp_path: Path) -> Iterator[RestoreLab]:
    lab = Lab.up(tmp_path / "lab", block=free_block(FIRST_BLOCK), nodes=2, blank=True, zfs=True, tied=True)
    try:
        yield RestoreLab(lab, tmp_path)
    finally:
        lab.down()


def in_storage_vm(site: RestoreLab, script: str) -> str:
    return scenes.shell(site.lab, HOST, 'storage-vm sh -ec "$1"', script, seconds=120)


def test_node_restore_imports_a_zfs_pool_that_was_not_exported_and_restores_its_guest_with_onboot(
    site: RestoreLab,
) -> None:
    in_storage_vm(site, CREATE_POOL)
    site.sh(HOST, "mkdir -p /etc/network; cat >/etc/network/interfaces", INTERFACES)
    site.sh(HOST, "cat >>/etc/pve/storage.cfg", "\nzfspool: tank\n\tpool tank\n\tcontent images\n\tsparse 1\n")
    site.sh(HOST, "qm create 100 --onboot 1 --scsi0 tank:1")
    backup = site.back_up(HOST)
    in_storage_vm(site, f"echo after the backup | dd of={DISK} conv=fsync")
    in_storage_vm(site, LOSE_POOL)
    scenes.reinstall(site.lab, HOST)
    assert f"Last accessed by {HOST}" in in_storage_vm(site, "! zpool import tank 2>&1")

    site.restore(HOST, backup)

    assert (site.guests(HOST), site.held(HOST)) == ({100}, set())
    assert "onboot: 1" in site.sh(HOST, "qm config 100")
    assert in_storage_vm(site, f"head -n 1 {DISK}") == "after the backup\n"
