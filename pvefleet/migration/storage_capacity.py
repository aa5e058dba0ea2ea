"""What is left on a node's storages for the disks that migrations send whole."""

from __future__ import annotations

from collections.abc import Mapping

from parsers.storage_cfg import Storage
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.guests.guest_inventory import Guest
from pvefleet.guests.migration_volumes import sent_whole

GIB = 2**30


def free_space(facts: ClusterFacts, node: str) -> dict[str, int]:
    """Return how many bytes are left on each storage that works on a node."""
    room = next((one.room for one in facts.responding_nodes if one.name == node), None)
    found = room.storages.value if room else None
    return {one.name: one.available * 1024 for one in found or () if one.status == "active"}


def tight(guest: Guest, storages: Mapping[str, Storage], free: dict[str, int], to: str) -> str:
    """Return where a guest's disks on files or LVM would not fit, and count them in. Most are not full."""
    found = ""
    for name, size in sent_whole(guest.conf, storages) if guest.conf else ():
        if name in free:
            free[name] -= size
            if free[name] < 0:
                short = -free[name] / GIB
                found = f"storage {name} on {to} would be {short:.1f} GiB too small if the guest's disks filled up"
    return found
