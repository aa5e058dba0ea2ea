"""In-memory models of four typical installations, each with guests that need special handling."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path

from tests.advice.clusters import prepare_world
from tests.advice.memory_backend import MemoryBackend
from tests.support.ceph_model import Ceph
from tests.support.in_memory.node import NOW
from tests.support.in_memory.state.backups import BackupStorage
from tests.support.in_memory.state.pools import DATA, Volume
from tests.support.in_memory.state.qdevice import QDeviceModel
from tests.support.in_memory.world import World

UEFI_VM, LINKED_CLONE, CONTAINER, TEMPLATE = 100, 101, 102, 900
_SNAPSHOT_TAKEN = int(NOW) - 3600
_COMMON_STORAGES = "dir: local\n\tpath /var/lib/vz\n\tcontent iso,vztmpl\n\npbs: pbs\n\tcontent backup\n\n"


@dataclass(frozen=True)
class Profile:
    """The size of an installation, and the storage ``guests`` that holds all its guest disks."""

    nodes: int
    storage_type: str
    storage_options: str
    has_qdevice: bool = False

    @property
    def is_shared(self) -> bool:
        return self.storage_type in ("nfs", "rbd")


PROFILES = {
    "standalone": Profile(1, "lvmthin", "thinpool data\n\tvgname pve"),
    "two nodes": Profile(2, "zfspool", f"pool {DATA}\n\tsparse 1", has_qdevice=True),
    "nfs": Profile(3, "nfs", "path /mnt/pve/guests\n\tserver 192.0.2.200\n\texport /guests"),
    "ceph": Profile(5, "rbd", "pool guests\n\tkrbd 0"),
}


class Installation(World):
    """A healthy installation. The guests run on pve01, and have a backup on a backup server."""

    def __init__(self, profile: Profile) -> None:
        storage = f"{profile.storage_type}: guests\n\tcontent images,rootdir\n\t{profile.storage_options}\n"
        super().__init__(profile.nodes, storages=_COMMON_STORAGES + storage)
        self.profile, names = profile, list(self.nodes)
        osds = {str(number): names[number // 2] for number in range(2 * len(names))}
        self.ceph = Ceph(names[:3], osds) if profile.storage_type == "rbd" else None
        self.device = QDeviceModel() if profile.has_qdevice else None
        prepare_world(self)
        self._add_guests()
        self._back_up_guests()
        if profile.storage_type != "zfspool":
            # Proxmox VE always installs ZFS, which lists nothing without a pool.
            self.override("zfs-datasets", (0, "", ""))
            self.override("zfs-references", (0, "\n@holds\n", ""))

    def add_snapshot(self, vmid: int, name: str) -> None:
        """Add a snapshot to a VM that has one disk."""
        (place,) = (place for place in self.shared.confs if place[2] == vmid)
        text = self.shared.confs[place]
        self.shared.confs[place] = f"parent: {name}\n{text}\n[{name}]\nsnaptime: {_SNAPSHOT_TAKEN}\n{text}"
        kind, disk = self.profile.storage_type, f"vm-{vmid}-disk-0"
        if kind == "zfspool":
            self.pools.snapshot(disk, name, 30, "pve01", "pve02")
        names = {"lvmthin": f"snap_{disk}_{name}", "nfs": f"{vmid}/{disk}.qcow2:{name}", "rbd": f"{disk}@{name}"}
        for holdings in self.storage_contents.values():
            holdings["guests", kind] = (*(holdings["guests", kind] or ()), names[kind])

    def _add_guests(self) -> None:
        volume, vm = self._volume, "memory: 512\nonboot: 1\nnet0: virtio=BC:24:11:00:01:0{},bridge=vmbr0\n"
        base = volume(TEMPLATE, "base-900-disk-0")
        self.vm(TEMPLATE, "pve01", f"memory: 512\ntemplate: 1\nscsi0: {base},size=4G\n")
        disks = (
            f"bios: ovmf\nefidisk0: {volume(UEFI_VM, 'vm-100-disk-0')},efitype=4m,size=1M\n"
            f"scsi0: {volume(UEFI_VM, 'vm-100-disk-1')},size=4G\n"
            f"tpmstate0: {volume(UEFI_VM, 'vm-100-disk-2', raw=True)},size=4M,version=v2.0\n"
        )
        self.vm(UEFI_VM, "pve01", vm.format(0) + disks, status="running")
        clone = volume(LINKED_CLONE, "vm-101-disk-0")
        # Only on LVM-thin does the name of a linked clone's volume not include its base.
        clone = clone if self.profile.storage_type == "lvmthin" else f"{base}/{clone.partition(':')[2]}"
        disks = f"ide2: {volume(LINKED_CLONE, 'vm-101-cloudinit')},media=cdrom\nscsi0: {clone},size=4G\n"
        self.vm(LINKED_CLONE, "pve01", vm.format(1) + disks, status="running")
        prefix = "subvol" if self.profile.storage_type == "zfspool" else "vm"
        root, data = (volume(CONTAINER, f"{prefix}-102-disk-{number}", raw=True) for number in (0, 1))
        mounts = f"rootfs: {root},size=4G\nmp0: {data},mp=/data,size=4G\n"
        self.ct(CONTAINER, "pve01", f"memory: 512\nonboot: 1\n{mounts}", status="running")
        if self.profile.storage_type == "zfspool":
            self._replicate()
        elif self.profile.is_shared:
            self.set_ha_options(f"vm:{UEFI_VM}")

    def _replicate(self) -> None:
        """Give every guest a job to pve02 that has just succeeded. Cloud-init volumes are not replicated."""
        for vmid in (TEMPLATE, UEFI_VM, LINKED_CLONE, CONTAINER):
            self.job(f"{vmid}-0", "pve02", on="pve01", exists=False, synced=60)
            for dataset in list(self.pools.volumes["pve01"]):
                if f"-{vmid}-disk-" in dataset:
                    name = dataset.rpartition("/")[2]
                    self.pools.volumes.setdefault("pve02", {})[dataset] = (
                        Volume(size=None) if "subvol" in name else Volume()
                    )
                    self.pools.snapshot(name, f"__replicate_{vmid}-0_{int(NOW) - 60}__", 60, "pve01", "pve02")

    def _volume(self, vmid: int, name: str, *, raw: bool = False) -> str:
        """Create a volume, and return its ID."""
        kind = self.profile.storage_type
        if kind == "zfspool":
            disk = Volume(size=None) if name.startswith("subvol") else Volume()
            self.pools.volumes.setdefault("pve01", {})[f"{DATA}/{name}"] = disk
            return f"guests:{name}"
        name = f"{vmid}/{name}.{'raw' if raw else 'qcow2'}" if kind == "nfs" else name
        for node in self.nodes:
            holdings = self.storage_contents.setdefault(node, {})
            holdings["guests", kind] = (*(holdings.get(("guests", kind)) or ()), name)
        return f"guests:{name}"

    def _back_up_guests(self) -> None:
        self.backup_storages["pbs"], self.backup_jobs["nightly"] = BackupStorage(), "all 1;storage pbs"
        for (_, _, vmid), text in self.shared.confs.items():
            saved = (key for key in self.config(vmid).options if key in ("efidisk0", "scsi0", "tpmstate0"))
            volid = self.backup(vmid, text, size=2**32)
            self.archives[volid] = text + "".join(f"#qmdump#map:{key}:x:guests:raw:\n" for key in saved)


def installed(directory: Path, profile: Profile) -> MemoryBackend:
    """Return the backend that runs commands on an installation, after HA and replication have settled."""
    backend = MemoryBackend(directory, Installation(profile))
    backend.wait(30.0)
    return backend
