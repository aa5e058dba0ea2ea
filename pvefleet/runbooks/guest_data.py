"""Where a guest's data is, for runbook templates: its storage, its ZFS volumes and its backups."""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping, Sequence

from parsers.guest_conf import GuestConf
from pvefleet.cluster.cached_per_facts import cached_per_facts
from pvefleet.facts.backups import BACKUPS
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.guests.backups import newest_backups
from pvefleet.guests.inventory import guest_inventory

_DISK_KEY = re.compile(r"(?:ide|sata|scsi|virtio)[0-9]+|rootfs")
_GUEST_VOLUME = re.compile(r"(?P<parent>.+)/(?P<name>(?:vm|subvol)-(?P<vmid>[0-9]+)-[^/]+)")


def disk_storage(conf: GuestConf, storages: Collection[str]) -> str:
    """Return the storage of a VM's first disk or of a container's root volume; empty if there is none."""
    disks = (text for key, text in conf.options if _DISK_KEY.fullmatch(key) and "media=cdrom" not in text)
    return next((name for text in disks if (name := text.partition(":")[0]) in storages), "")


@cached_per_facts
def zfs_volumes(facts: ClusterFacts) -> Mapping[int, Sequence[tuple[str, str, str]]]:
    """Return the node, parent dataset and name of each volume by VMID, except base images, which clones refer to."""
    volumes: dict[int, list[tuple[str, str, str]]] = {}
    for node in facts.responding_nodes:
        for dataset in (node.zfs.datasets.value or ()) if node.zfs else ():
            if match := _GUEST_VOLUME.fullmatch(dataset.name):
                volumes.setdefault(int(match["vmid"]), []).append((node.name, match["parent"], match["name"]))
    return volumes


def backup_to_restore(facts: ClusterFacts, vmid: int, preferred_node: str) -> tuple[str, str]:
    """Return a node that can read the guest's newest backup, and that backup's volume ID; empty without a backup."""
    node, volid = _newest_backups(facts).get(vmid, ("", ""))
    return (preferred_node if volid in _readable_backups(facts).get(preferred_node, ()) else node), volid


def deleted_vmids(facts: ClusterFacts) -> list[int]:
    """Return the VMIDs that have a backup, but no configuration on any node."""
    return sorted(_newest_backups(facts).keys() - {guest.vmid for guest in guest_inventory(facts).guests})


@cached_per_facts
def _newest_backups(facts: ClusterFacts) -> Mapping[int, tuple[str, str]]:
    return {vmid: (node, backup.volid) for vmid, (node, backup) in newest_backups(facts).items()}


@cached_per_facts
def _readable_backups(facts: ClusterFacts) -> Mapping[str, frozenset[str]]:
    listings = {node.name: seen.value for node in facts.responding_nodes if (seen := node.get(BACKUPS)) and seen.value}
    return {name: frozenset(backup.volid for backup in listing.found) for name, listing in listings.items()}
