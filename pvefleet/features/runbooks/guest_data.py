"""Where a guest's data is, for runbook templates: its storage, its ZFS volumes and its backups."""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping, Sequence

from parsers.guest_conf import GuestConf
from pvefleet.features.guests.backup.backups import newest_backups
from pvefleet.model.cached_per_facts import cached_per_facts
from pvefleet.model.cluster import Cluster

_DISK_KEY = re.compile(r"(?:ide|sata|scsi|virtio)[0-9]+|rootfs")
_GUEST_VOLUME = re.compile(r"(?P<parent>.+)/(?P<name>(?:vm|subvol)-(?P<vmid>[0-9]+)-[^/]+)")
_newest_backups = cached_per_facts(newest_backups)


def disk_storage(conf: GuestConf, storages: Collection[str]) -> str:
    """Return the storage of a VM's first disk or of a container's root volume; empty if there is none."""
    disks = (text for key, text in conf.options if _DISK_KEY.fullmatch(key) and "media=cdrom" not in text)
    return next((name for text in disks if (name := text.partition(":")[0]) in storages), "")


@cached_per_facts
def zfs_volumes(cluster: Cluster) -> Mapping[int, Sequence[tuple[str, str, str]]]:
    """Return the node, parent dataset and name of each volume by VMID, except base images, which clones refer to."""
    volumes: dict[int, list[tuple[str, str, str]]] = {}
    for node in cluster.responding_nodes:
        for dataset in node.zfs_datasets.or_else(()):
            if match := _GUEST_VOLUME.fullmatch(dataset.name):
                volumes.setdefault(int(match["vmid"]), []).append((node.name, match["parent"], match["name"]))
    return volumes


def backup_to_restore(cluster: Cluster, vmid: int, preferred_node: str) -> tuple[str, str]:
    """Return a node that can read the guest's newest backup, and that backup's volume ID; empty without a backup."""
    if vmid not in _newest_backups(cluster):
        return "", ""
    node, point = _newest_backups(cluster)[vmid]
    return (preferred_node if preferred_node in point.nodes else node), point.volid


def deleted_vmids(cluster: Cluster) -> list[int]:
    """Return the VMIDs that have a backup, but no configuration on any node."""
    return sorted(_newest_backups(cluster).keys() - {guest.vmid for guest in cluster.guests})
