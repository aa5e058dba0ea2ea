"""An in-memory cluster that was rebuilt from a configuration backup, and whose guests changed after that backup."""

from __future__ import annotations

import json
from collections.abc import Mapping

from pvefleet.features.guests.backup.hold_program import RECORD
from tests.support.in_memory.node import NOW
from tests.support.in_memory.state.backups import HOUR, BackupStorage
from tests.support.in_memory.state.replication import DAY
from tests.support.node_restore_stage import RebuildWorld

CONFIG_TIME, REBUILD_TIME = int(NOW) - 3 * DAY, int(NOW) - 600
LVM = ("local-lvm", "lvmthin")


def disk(vmid: int, storage: str = "local-lvm", number: int = 0, key: str = "") -> str:
    """Return the line of a disk in a VM's configuration."""
    return f"{key or f'scsi{number}'}: {storage}:vm-{vmid}-disk-{number},size=4G\n"


class RebuiltWorld(RebuildWorld):
    """Two nodes without guests, whose /etc/pve was rebuilt ten minutes ago from a backup that is three days old."""

    def __init__(self, count: int = 2) -> None:
        super().__init__(count)
        self.shared.confs.clear()
        self["pve02"].vms.clear()
        self.nas, self.backup_storages = [], {"nas": BackupStorage("nfs")}
        self.storage_contents = {name: {LVM: ()} for name in self.nodes}
        self.set_origin(f"fingerprint\n{CONFIG_TIME} {REBUILD_TIME}\n")

    def set_origin(self, text: str) -> None:
        for node in self.nodes.values():
            node.outputs["restore-origin"] = (0, text, "")

    def add_volumes(self, node: str, *names: str, storage: tuple[str, str] = LVM) -> None:
        contents = self.storage_contents[node]
        contents[storage] = (*(contents.get(storage) or ()), *names)

    def replicate(self, name: str, source: str, *targets: str, age: int = HOUR) -> None:
        """Create a ZFS volume that was written to on *source* after its last replication."""
        snapshot = f"__replicate_{name.split('-')[1]}-0_{int(NOW) - age}__"
        self.pools.snapshot(name, snapshot, age, source, *targets)
        self.pools.volume(source, name, written=4096)

    def restore_config(self, configs: Mapping[int, str], node: str = "pve01") -> None:
        """Add guests as a rebuild leaves them: held, and with their replication jobs disabled."""
        for vmid, text in configs.items():
            self.vm(vmid, node, f"memory: 512\nonboot: 0\n{text}")
        self.hold(*self.owners, since=REBUILD_TIME)

    def hold_job(self, job: str) -> None:
        """Record that the hold of the job's guest has disabled the job."""
        record = json.loads(self.shared.files[RECORD])
        record["guests"][job.partition("-")[0]]["replication_jobs"] = [job]
        self.shared.files[RECORD] = json.dumps(record)

    def nightly_backup(self, vmid: int, text: str, age: int = 5 * HOUR) -> str:
        return self.backup(vmid, f"name: vm{vmid}\nmemory: 512\nonboot: 1\n{text}", age=age)


def world_with_changed_guests() -> RebuiltWorld:
    """Return a rebuilt cluster in which all guest disks have survived. After the configuration backup,

    - replicated VM 200 got a second disk;
    - the disk of VM 201 was moved to ZFS, and its source was kept;
    - VM 202 was created;
    - all four VMs were backed up, and VM 203 then migrated to pve02 with its disk.
    """
    world = RebuiltWorld()
    world.restore_config({200: disk(200, "local-zfs"), 201: disk(201), 203: disk(203)})
    world.job("200-0", "pve02", exists=False, disable=1)
    world.hold_job("200-0")
    world.replicate("vm-200-disk-0", "pve01", "pve02")
    world.replicate("vm-200-disk-1", "pve01", "pve02")
    world.pools.volume("pve01", "vm-201-disk-0")
    world.add_volumes("pve01", "vm-201-disk-0", "vm-202-disk-0")
    world.add_volumes("pve02", "vm-203-disk-0")
    world.nightly_backup(200, disk(200, "local-zfs") + disk(200, "local-zfs", 1))
    world.nightly_backup(201, disk(201, "local-zfs"))
    world.nightly_backup(202, disk(202))
    world.nightly_backup(203, disk(203))
    return world
