"""Will the directories that a guest needs be there after the next boot of its node?"""

from __future__ import annotations

from pvefleet.features.guests.needs import Needs
from pvefleet.features.guests.placement.node_fit import needs_of
from pvefleet.features.guests.storages import snippet_storages, storages_of
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests.guest import Guest

_DIRECTORY_TYPES = ("dir", "btrfs")


def manual_mounts(cluster: Cluster, guest: Guest) -> dict[str, str]:
    """Return the mount points that the guest needs and that no boot mounts, each with the storage or option on it."""
    mounts, needs = cluster.node(guest.node).manual_mounts.or_else(frozenset()), needs_of(cluster, guest)
    if not mounts or not isinstance(needs, Needs):
        return {}
    storages, paths = cluster.storages.or_else({}), {path: key for key, path in needs.host_paths}
    for name in sorted({*storages_of(guest.conf), *snippet_storages(guest.conf)} & storages.keys()):
        if storages[name].type in _DIRECTORY_TYPES:
            paths[storages[name].get("path") or "/"] = f"storage {name}"
    # Proxmox VE mounts its network storages itself.
    network = (storage for storage in storages.values() if storage.type not in _DIRECTORY_TYPES)
    own = mounts - {storage.get("path") or f"/mnt/pve/{storage.id}" for storage in network}
    return {mount: user for path, user in paths.items() for mount in own if f"{path}/".startswith(f"{mount}/")}
