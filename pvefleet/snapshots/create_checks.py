"""Find the guests whose configuration or disks prevent a snapshot, or a snapshot with a particular name."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping

from parsers.storage_cfg import Storage
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.guests.inventory import Guest
from pvefleet.guests.replicas.coverage import dataset_of, local_disks, split_properties
from pvefleet.guests.replicas.model import replication_view
from pvefleet.guests.replicas.snapshot_disks import pools_by_node
from pvefleet.snapshots.saved_ram import can_save_ram

_DISK = re.compile(r"(?:ide|sata|scsi|virtio|mp)[0-9]+|efidisk0|tpmstate0|rootfs")
_CLOUD_INIT = "-cloudinit"
_FORMATS: Mapping[str, frozenset[str]] = {
    **dict.fromkeys(("dir", "nfs", "cifs", "cephfs", "glusterfs", "lvm"), frozenset({"qcow2"})),
    "btrfs": frozenset({"qcow2", "raw", "subvol"}),
    **dict.fromkeys(("iscsi", "iscsidirect", "pbs", "esxi"), frozenset[str]()),
}
"""The formats that support snapshots, for storage types that restrict them. Other types have no known restriction."""
_IMPLICIT = {"local": "dir"}
"""Storages that exist even if storage.cfg does not define them."""
_PREVENTS_SAVING_RAM = re.compile(r"hostpci[0-9]+|virtiofs[0-9]+|amd-sev|intel-tdx")
"""Options that prevent saving a VM's RAM. A mapped PCI device does not necessarily prevent it."""


def snapshot_blockers(facts: ClusterFacts, guests: Iterable[Guest], *, ram: bool) -> Mapping[int, str]:
    """Return the guests that cannot be snapshotted, each with the reason. *facts* need REPLICATION_CONFIG."""
    storages = replication_view(facts).storages
    found = {}
    for guest in guests:
        reasons = list(_disk_blockers(guest, storages)) if storages is not None else []
        if ram and can_save_ram(guest):
            reasons += _ram_blockers(guest)
        if reasons:
            found[guest.vmid] = "; ".join(reasons)
    return found


def name_conflicts_on_disk(facts: ClusterFacts, guests: Iterable[Guest], name: str) -> Mapping[int, str]:
    """Return the guests that have a snapshot *name* on a disk but not in their configuration, each with a message.

    *facts* need REPLICATION_CONFIG and ZFS.
    """
    storages, found = replication_view(facts).storages or {}, {}
    for guest in guests:
        pool = pools_by_node(facts).get(guest.node)
        if pool is None or guest.conf is None or any(snapshot.name == name for snapshot in guest.conf.snapshots):
            continue
        own_disks = (
            disk for disk in local_disks(guest.conf, storages) if disk.replicable and _DISK.fullmatch(disk.key)
        )
        disks = [dataset_of(disk.name, storages) for disk in own_disks]
        conflicting = [
            disk for disk in disks if any(snapshot.name == name for snapshot in pool.snapshots.get(disk, ()))
        ]
        if conflicting:
            found[guest.vmid] = (
                f"snapshot {name} exists on {', '.join(conflicting)}, but not in the guest's configuration"
            )
    return found


def _disk_blockers(guest: Guest, storages: Mapping[str, Storage]) -> Iterator[str]:
    for key, value in guest.conf.options if guest.conf else ():
        if not _DISK.fullmatch(key):
            continue
        first, options = split_properties(value)
        name = first.removeprefix("volume=").removeprefix("file=")
        if name == "none" or options.get("media") == "cdrom" or _CLOUD_INIT in name:
            continue
        if name.startswith("/"):
            yield f"{key} is the host path {name}, not a storage volume"
            continue
        storage, _, volume = name.partition(":")
        kind = storages[storage].type if storage in storages else _IMPLICIT.get(storage)
        if kind is None:
            yield f"{key} is on storage {storage}, which is not defined"
        elif kind in _FORMATS and volume.rpartition(".")[2] not in _FORMATS[kind]:
            yield f"{key} ({name}) does not support snapshots with this storage and format"


def _ram_blockers(guest: Guest) -> Iterator[str]:
    for key, value in guest.conf.options if guest.conf else ():
        if _PREVENTS_SAVING_RAM.fullmatch(key) and not (key.startswith("hostpci") and "mapping=" in value):
            yield f"RAM cannot be saved because of the device {key}"
