"""The storages of the in-memory cluster, and the volumes on them."""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Iterator

from tests.support.in_memory.node import Answer, WorldNode
from tests.support.in_memory.state.pools import DATA, Pools, Volume

LOCAL_STORAGES = "dir: local\n\tpath /var/lib/vz\n\nzfspool: local-zfs\n\tpool rpool/data\n"
"""The storage.cfg of an installation on ZFS."""
ALL_STORAGES = (
    "dir: local\n\tpath /var/lib/vz\n\tcontent iso,vztmpl\n\nzfspool: local-zfs\n\tpool rpool/data\n\n"
    "lvmthin: local-lvm\n\tthinpool data\n\tvgname pve\n\nnfs: nas\n\tpath /mnt/pve/nas\n\tserver 192.0.2.9\n\n"
    "rbd: ceph\n\tpool guests\n\ndir: files\n\tpath /srv\n\nbtrfs: tree\n\tpath /tree\n\n"
    "nfs: chain\n\tpath /mnt/pve/chain\n\tserver 192.0.2.9\n\tsnapshot-as-volume-chain 1\n\n"
    "lvm: san\n\tvgname san\n\tshared 1\n\tsnapshot-as-volume-chain 1\n\n"
)
"""A storage.cfg with a storage of every type."""
LOCAL_LVM = ("local-lvm", "lvmthin")


def _rbd_options(storage_cfg: str, storage: str) -> list[str]:
    """Return the arguments that select the pool of an RBD storage, on a node without Ceph's files."""
    section = re.search(rf"^rbd: {storage}\n((?:\t.*\n)*)", storage_cfg, re.MULTILINE)
    values = dict(re.findall(r"\t(\S+) (\S+)", section[1])) if section else {}
    flags = {"pool": "-p", "namespace": "--namespace", "monhost": "-m"}
    return [argument for key, flag in flags.items() if key in values for argument in (flag, values[key])]


def lvs_report(rows: Iterable[dict[str, str]]) -> str:
    return json.dumps({"report": [{"lv": list(rows)}], "log": []})


def volumes_answer(listings: dict[tuple[str, str], str]) -> Answer:
    """Return the answer of the source ``volumes`` for the rows of each storage, by its name and type."""
    text = "".join(f"storage\t{storage}\t{kind}\n" for storage, kind in listings) + "\n@probe 0 script\n"
    text += "".join(f"{rows}\n@probe 0 storage-{storage}\n" for (storage, _), rows in listings.items())
    return 0, text, ""


def _volume_rows(kind: str, entries: tuple[str, ...]) -> Iterator[str]:
    """Yield what the source ``volumes`` prints for the content of one storage."""
    if kind in ("lvm", "lvmthin"):
        pool = "data" if kind == "lvmthin" else ""
        pools = {pool: "", **dict.fromkeys(entries, pool)}
        yield f"lvs\t{pool}\t" + lvs_report({"lv_name": name, "pool_lv": pools[name]} for name in pools if name)
    elif kind == "rbd":
        parts = (entry.partition("@") for entry in entries)
        yield "rbd\t" + json.dumps([{"image": image} | ({"snapshot": tag} if tag else {}) for image, _, tag in parts])
    else:
        tags: dict[str, list[dict[str, str]]] = {}
        for file, _, tag in (entry.partition(":") for entry in entries):
            if tag:
                tags.setdefault(file, []).append({"name": tag})
            else:
                yield f"name\t{file}"
        yield from (f"qemu-img\t{file}\t{json.dumps({'snapshots': found})}" for file, found in tags.items())


class Storages:
    """The part of :class:`World` that holds volumes. Those on ``local-zfs`` and in ``plain_volumes`` have data."""

    storage_cfg: str

    def __init__(self) -> None:
        super().__init__()
        self.pools = Pools()
        self.nas: list[str] | None = None
        """The volume IDs on ``nas`` for the source ``held-volumes``. With None, that source lists no storage."""
        self.storage_contents: dict[str, dict[tuple[str, str], tuple[str, ...] | None]] = {}
        """The volumes on each node's non-ZFS storages, by storage name and type.

        An entry is ``NAME``, or ``FILE:SNAPSHOT`` for a snapshot inside a file. None means that the storage does not
        respond.
        """
        self.plain_volumes: dict[tuple[str, str], Volume] = {}
        """The content of volumes in ``storage_contents``, by node and volume ID. The node is empty if it is shared."""
        self.group_free_bytes: dict[str, int] = {}
        """The free space of LVM storages with ``saferemove``, by storage name."""

    def datasets(self, vmid: int) -> list[str]:
        """Return the datasets of the guest's disks on ``local-zfs``. A cloud-init volume holds no data."""
        options = self.config(vmid).options
        disks = (value for key, value in options.items() if not key.startswith(("unused", "description")))
        return [f"{DATA}/{match[1]}" for value in disks if (match := re.match(r"local-zfs:([\w-]+-disk-\d+)", value))]

    def disks(self, vmid: int, node: str = "") -> dict[str, Volume]:
        """Return those of :meth:`datasets` that exist on *node*; by default, on the guest's owner."""
        volumes = self.pools.volumes.get(node or self.owner(vmid), {})
        return {name: volumes[name] for name in self.datasets(vmid) if name in volumes}

    def plain_disks(self, vmid: int, node: str) -> dict[str, Volume]:
        """Return the guest's disks among ``plain_volumes`` that *node* can open, by volume ID."""
        values = self.config(vmid).options.values() if self.plain_volumes else ()
        keys = ((place, value.partition(",")[0]) for value in values for place in (node, ""))
        return {key[1]: self.plain_volumes[key] for key in keys if key in self.plain_volumes}

    def add_disks(self, *vmids: int) -> None:
        """Create the missing volumes of these guests, or of all guests, on their owners."""
        for vmid in vmids or self.owners:
            for dataset in self.datasets(vmid):
                volume = Volume(size=None) if "/subvol-" in dataset else Volume()
                self.pools.volumes.setdefault(self.owner(vmid), {}).setdefault(dataset, volume)

    def _replication_storages(self, _node: WorldNode) -> Answer:
        return 0, self.storage_cfg, ""

    def _volumes(self, node: WorldNode) -> Answer:
        listings = {}
        for (storage, kind), names in self.storage_contents.get(node.name, {}).items():
            text = "".join(f"option\t{option}\n" for option in _rbd_options(self.storage_cfg, storage))
            text += f"free\t{self.group_free_bytes[storage]}\n" if storage in self.group_free_bytes else ""
            if names is not None:
                text += "".join(f"{row}\n" for row in (*_volume_rows(kind, names), "whole"))
            listings[storage, kind] = text
        return volumes_answer(listings)

    def _volume_names(self, node: WorldNode) -> Answer:
        return self._volumes(node)

    def _local_volumes(self, node: WorldNode) -> Answer:
        """List the ZFS storages that hold a volume on any node, and the local storages of ``storage_contents``."""
        status, datasets, _ = self.answer(node.name, "zfs-datasets")
        names, text = re.findall(r"^[^\t]+", datasets, re.MULTILINE), "\n@probe 0 script\n"
        for storage, pool in re.findall(r"^zfspool: (\S+)\n(?:\t.*\n)*?\tpool (\S+)", self.storage_cfg, re.MULTILINE):
            if any(name.startswith(f"{pool}/") for volumes in self.pools.volumes.values() for name in volumes):
                listed = [name for name in names if pool in (name, name.rpartition("/")[0])]
                text += "\n".join(listed) + f"\n@probe {status or int(not listed)} storage-{storage}\n"
        for (storage, kind), volumes in self.storage_contents.get(node.name, {}).items():
            if kind in ("dir", "lvmthin") or (kind == "lvm" and storage != "san"):
                found = volumes or ()
                text += "\n".join(found) if kind == "dir" else lvs_report({"lv_name": name} for name in found)
                text += f"\n@probe {124 if volumes is None else 0} storage-{storage}\n"
        return 0, text, ""

    def _held_volumes(self, node: WorldNode) -> Answer:
        if self.nas is None:
            return 0, "", ""
        local = [f"local-zfs:{name.rpartition('/')[2]}" for name in self.pools.volumes.get(node.name, ())]
        listed = {"nas": self.nas, "local-zfs": local}
        for (storage, _), names in self.storage_contents.get(node.name, {}).items():
            if names is not None:
                listed[storage] = [*listed.get(storage, ()), *(f"{storage}:{name}" for name in names)]
        text = "".join(f"storage {storage}\n" for storage in listed)
        return 0, text + "".join(f"volume {volid}\n" for volids in listed.values() for volid in volids), ""

    def _snapshot_sizes(self, node: WorldNode) -> Answer:
        return self.pools.sizes(node.name)

    def _zfs_datasets(self, node: WorldNode) -> Answer:
        return self.pools.datasets(node.name)

    def _disk_ages(self, node: WorldNode) -> Answer:
        return self.pools.ages(node.name)

    def _zfs_snapshots(self, node: WorldNode) -> Answer:
        return self.pools.snapshots(node.name)

    def _pool_states(self, node: WorldNode) -> Answer:
        return self.pools.states(node.name)

    def _replica_files(self, node: WorldNode) -> Answer:
        return self.pools.scans(node.name)

    def _replication_held(self, node: WorldNode) -> Answer:
        return self.pools.held(node.name)

    def _replication_disks(self, node: WorldNode) -> Answer:
        return self.pools.disks(node.name)
