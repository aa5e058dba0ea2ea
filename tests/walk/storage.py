"""The disks of a walk's guests: on ZFS or LVM-thin, as the installer sets them up, and on an NFS share."""

from __future__ import annotations

import itertools
import re

from tests.support.in_memory.state.backups import BackupStorage
from tests.support.in_memory.state.pools import DATA, Volume
from tests.support.in_memory.state.storages import LOCAL_LVM

_NAS = ("nas", "nfs")
_LOCAL = {
    False: f"zfspool: local-zfs\n\tcontent images,rootdir\n\tpool {DATA}\n\n",
    True: "lvmthin: local-lvm\n\tcontent images,rootdir\n\tthinpool data\n\tvgname pve\n\n",
}


def add_storages(world, *, is_lvm):
    world.storage_cfg = (
        f"dir: local\n\tpath /var/lib/vz\n\tcontent iso,vztmpl\n\npbs: pbs\n\tcontent backup\n\n{_LOCAL[is_lvm]}"
        "nfs: nas\n\tcontent images,rootdir\n\tpath /mnt/pve/nas\n\tserver 192.0.2.200\n\texport /guests\n"
    )
    world.backup_storages["pbs"], world.backup_jobs["nightly"] = BackupStorage(), "all 1;storage pbs"
    world.nas = []
    world.storage_contents = {node: dict.fromkeys([_NAS, *[LOCAL_LVM] * is_lvm], ()) for node in world.nodes}
    if is_lvm:
        world.override("zfs-datasets", (0, "", ""))
        world.override("zfs-references", (0, "\n@holds\n", ""))


def create_disk(world, guest, node):
    """Create the first volume of a guest, and return its volume ID."""
    vmid, prefix = guest.vmid, "base" if guest.kind == "template" else "vm"
    if guest.kind == "shared":
        name = f"{vmid}/vm-{vmid}-disk-0.raw"
        for contents in world.storage_contents.values():
            contents[_NAS] += (name,)
        world.plain_volumes["", f"nas:{name}"] = Volume()
        return f"nas:{name}"
    if LOCAL_LVM in world.storage_contents[node]:
        return _add_thin_volume(world, node, f"{prefix}-{vmid}", Volume())
    name = f"{'subvol' if guest.is_ct else prefix}-{vmid}-disk-0"
    world.pools.volumes.setdefault(node, {})[f"{DATA}/{name}"] = Volume(size=None) if guest.is_ct else Volume()
    return f"local-zfs:{name}"


def _add_thin_volume(world, node, stem, volume):
    contents = world.storage_contents[node]
    names = (f"{stem}-disk-{number}" for number in itertools.count())
    name = next(name for name in names if name not in contents[LOCAL_LVM])
    contents[LOCAL_LVM] += (name,)
    world.plain_volumes[node, f"local-lvm:{name}"] = volume
    return f"local-lvm:{name}"


def back_up(world, vmid):
    """Add a backup of the guest's present configuration, and return the backup's name."""
    text = re.sub(r"(?m)^(unused\d+|parent):.*\n", "", world.shared.confs[world.place(vmid)].partition("\n[")[0])
    volid = world.backup(vmid, text.rstrip("\n") + "\n", age=0)
    if "local-lvm:" in text:
        world.archives[volid] = world.archives[volid].replace(":local-zfs:raw:", ":local-lvm:raw:")
    return volid.rpartition("/")[2]


def place_restored_disks(world, vmid, node):
    """Move the restored disks of a guest on LVM-thin there. The model of the restore creates them on ZFS."""

    def move(match):
        return _add_thin_volume(world, node, f"vm-{vmid}", world.pools.volumes[node].pop(f"{DATA}/{match[1]}"))

    place = world.place(vmid)
    world.shared.confs[place] = re.sub(r"local-lvm:([\w-]+)", move, world.shared.confs[place])
