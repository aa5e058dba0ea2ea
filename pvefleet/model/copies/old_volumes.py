"""The local volumes that a guest has left on its failed node, because it was restored from a backup elsewhere.

They are newer than the backup. A migration back does not overwrite them, because Proxmox VE gives the arriving disk the
next free name. But they still carry the VMID: a rescan or a restore attaches them as unused disks, and the removal of
the guest then deletes them. ``guest.salvage`` therefore renames those that it can.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass

from parsers.guest_conf import GuestConf
from parsers.storage_cfg import Storage
from pvefleet.core.formatting import listed
from pvefleet.core.storage.naming import base_name, format_of
from pvefleet.core.storage.types import Backend, backend_of, is_local, is_local_zfs
from pvefleet.model.advice.advice_facts import with_advice_facts
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests import owed
from pvefleet.model.replicas.jobs import ReplicationView
from pvefleet.model.replicas.target_only import pool_of
from pvefleet.model.replicas.unsalvaged import job_to
from pvefleet.model.replicas.volumes import dataset_of, first_volume, is_volume, refers_to


@dataclass(frozen=True, slots=True)
class OldVolumes:
    """The recorded volumes of a guest on its former node, as volume IDs.

    Attributes:
        to_salvage: they exist, and ``guest.salvage`` can rename them.
        kept: they exist, and must keep their names.
        unknown: their storage could not be listed.
    """

    vmid: int
    node: str
    to_salvage: tuple[str, ...] = ()
    kept: tuple[str, ...] = ()
    unknown: tuple[str, ...] = ()

    @property
    def needs_salvage(self) -> bool:
        """Whether a salvage has, or may have, something to rename."""
        return bool(self.to_salvage or self.unknown)

    @property
    def evidence(self) -> tuple[str, ...]:
        """Where the data is that the guest wrote after its backup."""
        subject, lines = f"the data of guest {self.vmid} from after its backup", []
        if present := (*self.to_salvage, *self.kept):
            lines.append(f"{subject} is in {listed(present)} on {self.node}")
        if self.unknown:
            lines.append(f"{subject} may be in {listed(self.unknown)} on {self.node}, which could not be listed")
        return tuple(lines)


def own_local_volumes(vmid: int, conf: GuestConf, storages: Mapping[str, Storage]) -> tuple[str, ...]:
    """Return the IDs of the guest's disks and RAM states on local storage. A cloud-init image holds no data."""
    sections = (conf.options, conf.pending, *(snapshot.options for snapshot in conf.snapshots))
    values = (value for options in sections for key, value in options if key == "vmstate" or is_volume(key))
    found = []
    for volume in dict.fromkeys(map(first_volume, values)):
        storage = storages.get(volume.partition(":")[0])
        if storage and is_local(storage) and re.match(rf"(vm|subvol)-{vmid}-(?!cloudinit)", volume_name(volume)):
            found.append(volume)
    return tuple(found)


def volume_name(volume: str) -> str:
    """Return the name under which the storage lists the volume with the ID *volume*."""
    return base_name(volume.partition(":")[2])


def has_volume(cluster: Cluster, node: str, volume: str) -> bool | None:
    """Return whether *node* has a local volume; None if that is unknown."""
    name = volume.partition(":")[0]
    storage = cluster.storages.or_else({}).get(name)
    if storage and storage.nodes and cluster.names.in_cluster(node) not in storage.nodes:
        return False
    return cluster.node(node).volumes_on(name).map(lambda names: volume_name(volume) in names).or_none


def old_volumes(cluster: Cluster, vmid: int, node: str) -> OldVolumes:
    """Return what the restored guest has left on *node*. That is nothing for any other guest or node."""
    if not (recorded := owed.left_volumes(cluster, vmid, node)):
        return OldVolumes(vmid, node)
    cluster = with_advice_facts(cluster)
    view = cluster.replication
    if not view.storages.is_read:
        return OldVolumes(vmid, node, unknown=recorded)
    to_salvage, kept, unknown = list[str](), list[str](), list[str]()
    for volume, storage in _candidates(view, vmid, node, recorded):
        exists = _exists(cluster, node, volume, storage)
        if exists is None:
            unknown.append(volume)
        elif exists:
            (to_salvage if _can_rename(storage, volume) else kept).append(volume)
    return OldVolumes(vmid, node, tuple(to_salvage), tuple(kept), tuple(unknown))


def _candidates(
    view: ReplicationView, vmid: int, node: str, recorded: tuple[str, ...]
) -> Iterator[tuple[str, Storage]]:
    """Yield the recorded volumes whose names cannot belong to anything else by now, with their storages."""
    conf = view.configs.get(vmid)
    # A migration to the node creates volumes with the same names.
    if view.node_of(vmid) == node or (conf and conf.get("lock") == "migrate"):
        return
    users = [conf for other, conf in view.configs.items() if view.node_of(other) == node]
    for volume in recorded:
        storage = view.storages.or_else({}).get(volume.partition(":")[0])
        if storage is None or not is_local(storage):
            continue
        if any(refers_to(user, f"{storage.id}:{volume_name(volume)}") for user in users):
            continue
        # A replica has the same name. Only the comparison of the snapshots tells it from the old disk.
        if not (is_local_zfs(storage) and job_to(view, vmid, node)):
            yield volume, storage


def _exists(cluster: Cluster, node: str, volume: str, storage: Storage) -> bool | None:
    """Return None if that is unknown. A dataset is looked up in the listing that the salvage of replicas uses."""
    if not is_local_zfs(storage):
        return has_volume(cluster, node, volume)
    pool, dataset = pool_of(cluster, node), dataset_of(volume, {storage.id: storage})
    return None if pool is None or pool.unavailable((dataset,)) else dataset in pool.datasets


def _can_rename(storage: Storage, volume: str) -> bool:
    """Check for a dataset or a raw logical volume. The volumes of a qcow2 chain refer to each other by name."""
    is_lvm = backend_of(storage) in (Backend.LVM, Backend.LVM_THIN)
    return is_local_zfs(storage) or (is_lvm and format_of(volume) == "raw")
