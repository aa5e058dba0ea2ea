"""The free space on a node's storages for the disks that a migration copies in full."""

from __future__ import annotations

from collections.abc import Mapping

from parsers.storage_cfg import Storage
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.guests.inventory import Guest
from pvefleet.guests.migration_volumes import fully_copied_disks

GIB = 2**30


def free_space(facts: ClusterFacts, node: str) -> dict[str, int]:
    """Return the free bytes of each active storage of *node*."""
    room = next((member.room for member in facts.responding_nodes if member.name == node), None)
    found = room.storages.value if room else None
    return {storage.name: storage.available * 1024 for storage in found or () if storage.status == "active"}


def reserve_disk_space(guest: Guest, storages: Mapping[str, Storage], free: dict[str, int], to: str) -> str:
    """Subtract a guest's file and LVM disks from *free*, and return a warning if they would not fit when full.

    This is only a warning, because most disks are not full.
    """
    found = ""
    for name, size in fully_copied_disks(guest.conf, storages) if guest.conf else ():
        if name in free:
            free[name] -= size
            if free[name] < 0:
                short = -free[name] / GIB
                found = f"storage {name} on {to} would be {short:.1f} GiB too small if the guest's disks filled up"
    return found
