"""The guests that depend on a storage, pool, volume group, mount or block device."""

from __future__ import annotations

import json
from collections.abc import Callable

import pytest

from pvefleet.facts.cluster_facts import ClusterFacts, NodeFacts
from pvefleet.facts.guests.replication import REPLICATION
from pvefleet.features.diagnosis.host_health import guests_at_risk as risk
from tests.support.disk_faults import AT_RISK_SECTIONS
from tests.support.in_memory.world import World

STORAGES = """\
dir: local
\tpath /var/lib/vz

lvmthin: local-lvm
\tvgname pve
\tthinpool data

lvm: thick
\tvgname my-vg

zfspool: tank-vm
\tpool tank/vm

zfspool: tank2
\tpool tank2

dir: files
\tpath /tank/files/

nfs: nas
\tserver 192.0.2.9
\texport /srv

nfs: unmounted
\tserver 192.0.2.9
\texport /other

zfspool: elsewhere
\tpool tank/other
\tnodes pve02
"""
MOUNTS = """\
mount 28 1 252:1 / / rw,relatime shared:1 - ext4 /dev/mapper/pve-root rw,errors=remount-ro
mount 90 28 0:40 / /tank rw,relatime shared:50 - zfs tank rw,xattr,noacl
mount 95 28 0:51 / /mnt/pve/nas rw,relatime shared:55 - nfs4 192.0.2.9:/srv rw,vers=4.2,hard
"""


def device(name: str, type_: str, *children: object, **columns: str) -> dict[str, object]:
    return {"name": name, "kname": name, "type": type_, "children": children, **columns}


DISKS = [
    device("sda", "disk", device("sda3", "part", device("pve-root", "lvm", mountpoint="/"))),
    device("nvme0n1", "disk", device("nvme0n1p1", "part", fstype="zfs_member", label="tank")),
    device("sdb", "disk", device("md0", "raid1", device("my--vg-vm--103--disk--0", "lvm"))),
    device("sdc", "disk", serial="WD-123"),
    device("sdd", "disk"),
]


def cluster() -> World:
    world = World()
    for node in world.nodes.values():
        node.overrides["replication-storages"] = (0, STORAGES, "")
        node.overrides["mounts"] = (0, MOUNTS, "")
        node.overrides["block-devices"] = (0, json.dumps({"blockdevices": DISKS}), "")
    world.vm(100, "pve01", "scsi0: local:100/vm-100-disk-0.qcow2\n")
    world.vm(101, "pve01", "scsi0: local-lvm:vm-101-disk-0\nunused0: tank-vm:vm-101-disk-0\n")
    world.vm(102, "pve01", "scsi0: tank-vm:vm-102-disk-0\nide2: nas:iso/a.iso,media=cdrom\n")
    world.vm(103, "pve01", "scsi0: thick:vm-103-disk-0\nscsi1: /dev/disk/by-id/ata-WDC_WD-123-part1\n")
    world.ct(104, "pve01", "rootfs: tank2:subvol-104-disk-0\nmp0: /tank/media,mp=/media\n")
    world.vm(105, "pve01", "scsi0: files:105/vm-105-disk-0.raw\nscsi1: nas:105/vm-105-disk-1.raw\n")
    world.vm(200, "pve02", "scsi0: tank-vm:vm-200-disk-0\n")
    return world


@pytest.mark.parametrize(
    ("query", "name", "evidence"),
    [
        (risk.on_storage, "nas", "105 (storage nas)"),
        (risk.on_pool, "tank", "102, 104, 105 (storages files, tank-vm)"),
        (risk.on_pool, "spare", "none"),
        (risk.on_volume_group, "pve", "100, 101 (storages local, local-lvm)"),
        (lambda *args: risk.on_volume_group(*args, thin_pool="data"), "pve", "101 (storage local-lvm)"),
        (risk.on_mount, "/", "100 (storage local)"),
        (risk.on_mount, "/mnt/pve/nas", "105 (storage nas)"),
        (risk.on_block_device, "/dev/sda", "100, 101 (storages local, local-lvm)"),
        (risk.on_block_device, "nvme0", "102, 104, 105 (storages files, tank-vm)"),
        (risk.on_block_device, "md0", "103 (storage thick)"),
        (risk.on_block_device, "sdc", "103"),
        (risk.on_block_device, "sdd", "none"),
        (risk.on_block_device, "sdz", "unknown"),
    ],
)
def test_guests_at_risk_are_found_by_storage_pool_volume_group_mount_or_device(
    query: Callable[[ClusterFacts, NodeFacts, str], risk.AtRisk], name: str, evidence: str
) -> None:
    facts = cluster().facts(*AT_RISK_SECTIONS)
    assert query(facts, facts.nodes[0], name).evidence == f"guests at risk: {evidence}"


def test_guests_at_risk_are_unknown_without_the_guest_configurations() -> None:
    facts = cluster().facts(REPLICATION)
    assert risk.on_pool(facts, facts.nodes[0], "tank").evidence == "guests at risk: unknown (storage tank-vm)"
    assert risk.on_pool(facts, facts.nodes[2], "tank").evidence == "guests at risk: none (storage tank-vm)"
