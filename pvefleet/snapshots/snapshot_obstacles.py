"""Guests of which Proxmox VE can take no snapshot, or none of a name, by what their configuration and disks say."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping

from parsers.storage_cfg import Storage
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.guests.guest_inventory import Guest
from pvefleet.guests.replication_cover import dataset_of, local_disks, words_of
from pvefleet.guests.snapshot_disks import pools, view
from pvefleet.snapshots.snapshot_memory import has_memory

_DISK = re.compile(r"(?:ide|sata|scsi|virtio|mp)[0-9]+|efidisk0|tpmstate0|rootfs")
_CLOUD_INIT = "-cloudinit"
_FORMATS: Mapping[str, frozenset[str]] = {
    **dict.fromkeys(("dir", "nfs", "cifs", "cephfs", "glusterfs", "lvm"), frozenset({"qcow2"})),
    "btrfs": frozenset({"qcow2", "raw", "subvol"}),
    **dict.fromkeys(("iscsi", "iscsidirect", "pbs", "esxi"), frozenset[str]()),
}
"""What a storage makes snapshots of, where that is not everything; of types that are not here nothing is known."""
_IMPLICIT = {"local": "dir"}
"""What is there whether storage.cfg names it or not."""
_NOT_SAVED = re.compile(r"hostpci[0-9]+|virtiofs[0-9]+|amd-sev|intel-tdx")
"""What keeps a machine's memory from being saved. A mapped device may be one that does not."""


def impossible(facts: ClusterFacts, guests: Iterable[Guest], *, ram: bool) -> Mapping[int, str]:
    """Return the guests of which no snapshot can be taken, each with why. *facts* hold REPLICATION_CONFIG."""
    storages = view(facts).storages
    found = {}
    for guest in guests:
        reasons = list(_of_disks(guest, storages)) if storages is not None else []
        if ram and has_memory(guest):
            reasons += _of_memory(guest)
        if reasons:
            found[guest.vmid] = "; ".join(reasons)
    return found


def taken_on_disk(facts: ClusterFacts, guests: Iterable[Guest], name: str) -> Mapping[int, str]:
    """Return the guests whose disks have a snapshot *name* that their configuration lacks, each with these disks.

    *facts* hold REPLICATION_CONFIG and ZFS.
    """
    storages, found = view(facts).storages or {}, {}
    for guest in guests:
        pool = pools(facts).get(guest.node)
        if pool is None or guest.conf is None or any(one.name == name for one in guest.conf.snapshots):
            continue
        mine = (one for one in local_disks(guest.conf, storages) if one.replicable and _DISK.fullmatch(one.key))
        disks = [dataset_of(one.name, storages) for one in mine]
        taken = [disk for disk in disks if any(one.name == name for one in pool.snapshots.get(disk, ()))]
        if taken:
            found[guest.vmid] = f"snapshot {name} exists on {', '.join(taken)}, but not in the guest's configuration"
    return found


def _of_disks(guest: Guest, storages: Mapping[str, Storage]) -> Iterator[str]:
    for key, value in guest.conf.options if guest.conf else ():
        if not _DISK.fullmatch(key):
            continue
        first, options = words_of(value)
        name = first.removeprefix("volume=").removeprefix("file=")
        if name == "none" or options.get("media") == "cdrom" or _CLOUD_INIT in name:
            continue
        if name.startswith("/"):
            yield f"{key} is the host path {name}, not a storage volume"
            continue
        place, _, volume = name.partition(":")
        kind = storages[place].type if place in storages else _IMPLICIT.get(place)
        if kind is None:
            yield f"{key} is on storage {place}, which is not defined"
        elif kind in _FORMATS and volume.rpartition(".")[2] not in _FORMATS[kind]:
            yield f"{key} ({name}) does not support snapshots with this storage and format"


def _of_memory(guest: Guest) -> Iterator[str]:
    for key, value in guest.conf.options if guest.conf else ():
        if _NOT_SAVED.fullmatch(key) and not (key.startswith("hostpci") and "mapping=" in value):
            yield f"RAM cannot be saved because of the device {key}"
